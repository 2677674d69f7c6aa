package logs

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"

	"shoal/internal/logapi"
)

const (
	// downTimeout is how long a node that is thought to be down may take to respond.
	downTimeout = time.Second
	// guestStall is how long a guest may hold up the merge with nothing but heartbeats.
	guestStall = 5 * time.Minute
	// maxCheckpoint keeps a guest from making the client's cursor too large to resume.
	maxCheckpoint = logapi.MaxQuery / 16
)

// stream is the response of one node. One goroutine reads it, and one other takes its records.
type stream struct {
	Node
	scope *logapi.Scope
	// records is closed when the response ends. err says why, and responded whether it had begun.
	records   chan *logapi.Record
	err       error
	responded bool
	cancel    context.CancelCauseFunc

	// The fields below belong to the goroutine that takes the records.
	summary    logapi.Summary
	lines      int
	checkpoint *logapi.Checkpoint
	// trailer is set once the stored records have ended.
	trailer *logapi.Trailer
}

// open sends the query to a node. With a cursor, the node sends nothing that is before the cursor's checkpoint of that node, or its start.
func (s *search) open(ctx context.Context, node Node, cursor *logapi.Cursor) *stream {
	query := *s.query
	query.Scope = &s.scopes.trusted
	if node.Guest {
		query.Scope = &s.scopes.guests
	}
	query.Cursor = nil
	if cursor != nil {
		query.Cursor = &logapi.Cursor{Since: cursor.Since}
		if own := cursor.Nodes[node.Name]; own != nil {
			query.Cursor.Nodes = map[string]*logapi.Checkpoint{node.Name: own}
		}
	}
	body, _ := json.Marshal(query) // it was decoded from JSON
	ctx, cancel := context.WithCancelCause(ctx)
	st := &stream{Node: node, scope: query.Scope, records: make(chan *logapi.Record, 4), cancel: cancel}
	s.tasks.Go(func() {
		defer close(st.records)
		defer cancel(nil)
		st.err = st.read(ctx, s.nodes, logapi.NodePath+query.Parameters(), body)
		if context.Cause(ctx) != nil {
			st.err = context.Cause(ctx)
		}
	})
	return st
}

func (st *stream) read(ctx context.Context, nodes http.RoundTripper, path string, body []byte) error {
	timeout := logapi.Silence
	if st.Down {
		timeout = downTimeout
	}
	silence := time.AfterFunc(timeout, func() { st.cancel(errors.New("it did not respond in time")) })
	defer silence.Stop()
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://"+st.Name+path, bytes.NewReader(body))
	if err != nil {
		return err
	}
	response, err := nodes.RoundTrip(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	st.responded = true
	if response.StatusCode != http.StatusOK {
		text, _ := io.ReadAll(io.LimitReader(response.Body, 200)) // the status is enough
		return fmt.Errorf("it responded with %s: %s", response.Status, strings.TrimSpace(string(text)))
	}
	silence.Reset(logapi.Silence)
	begun, following := false, false
	progressed := time.Now()
	for decoder := logapi.NewDecoder(response.Body); ; {
		record, err := decoder.Next()
		if err != nil {
			return fmt.Errorf("its response was cut: %w", err)
		}
		if record = st.check(record); record != nil {
			silence.Stop() // the client may be slow
			select {
			case st.records <- record:
			case <-ctx.Done():
				return ctx.Err()
			}
			begun = true
			following = following || record.Trailer != nil
			progressed = time.Now()
		} else if st.Guest && !following && time.Since(progressed) > guestStall {
			return fmt.Errorf("it sent nothing for %s", guestStall)
		}
		if begun { // the client waits for the first record of all nodes without heartbeats
			silence.Reset(logapi.Silence)
		}
	}
}

// check returns the one part of a record that the node may send, with the node's true name, or nil.
func (st *stream) check(r *logapi.Record) *logapi.Record {
	allowed := func(source *logapi.Source) bool {
		source.Node = st.Name
		return st.scope.Allows(source.Namespace, st.scope.Namespaces[source.Namespace], source.Pod)
	}
	switch {
	case r.Line != nil && allowed(&r.Line.Source):
		return &logapi.Record{Line: r.Line}
	case r.Exit != nil && allowed(&r.Exit.Source):
		return &logapi.Record{Exit: r.Exit}
	case r.Gap != nil && allowed(&r.Gap.Source):
		return &logapi.Record{Gap: r.Gap}
	case r.Summary != nil:
		return &logapi.Record{Summary: r.Summary}
	case r.Trailer != nil:
		r.Trailer.Node = st.Name
		if r.Trailer.State != logapi.Complete {
			r.Trailer.State = logapi.Cut
		}
		return &logapi.Record{Trailer: r.Trailer}
	case r.Checkpoint != nil:
		size := 0
		for key, position := range r.Checkpoint.Positions {
			size += len(key) + len(position) + len(`"":"",`)
		}
		r.Checkpoint.Node = st.Name
		if !st.Guest || size <= maxCheckpoint {
			return &logapi.Record{Checkpoint: r.Checkpoint}
		}
	}
	return nil
}

func (st *stream) close() { st.cancel(nil) }

// failure describes a response that has ended too early.
func (st *stream) failure() *logapi.Trailer {
	trailer := &logapi.Trailer{Node: st.Name, State: logapi.Cut, Reason: st.err.Error()}
	if !st.responded {
		trailer.State = logapi.Unreachable
	}
	return trailer
}

// nextSummary takes a summary, or ends the stream.
func (st *stream) nextSummary() {
	st.summary = logapi.Summary{}
	if st.trailer != nil {
		return
	}
	switch record, open := <-st.records; {
	case !open:
		st.trailer = st.failure()
	case record.Summary != nil:
		st.summary = *record.Summary
	case record.Trailer != nil && record.Trailer.State != logapi.Complete:
		st.trailer = record.Trailer
	default:
		st.trailer = &logapi.Trailer{Node: st.Name, State: logapi.Cut, Reason: "its response is invalid"}
		st.close()
	}
}

// nextStored returns the next line, gap or exit before the trailer, or nil.
func (st *stream) nextStored() *logapi.Record {
	for st.trailer == nil {
		switch record, open := <-st.records; {
		case !open:
			st.trailer = st.failure()
		case record.Trailer != nil:
			st.trailer = record.Trailer
		case record.Checkpoint != nil:
			st.checkpoint = record.Checkpoint
		case record.Summary == nil:
			return record
		}
	}
	return nil
}
