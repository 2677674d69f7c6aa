// Package logs is the client of the log search API, and the command `peer logs`.
package logs

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"time"

	"k8s.io/apimachinery/pkg/util/validation"
	"k8s.io/client-go/rest"

	"shoal/cli/client/connect"
	"shoal/cli/client/stdio"
	"shoal/internal/logapi"
	"shoal/internal/sleep"
)

const (
	// resumeFor is how long a followed query looks for another peer.
	resumeFor   = 2 * time.Minute
	resumePause = 250 * time.Millisecond
)

// ErrIncomplete means that lines may be missing. The nodes and containers concerned were named on standard error.
var ErrIncomplete = errors.New("the logs are incomplete")

// Options say what Print shows, and how.
type Options struct {
	// Namespace is empty for all namespaces.
	Namespace string
	Query     logapi.Query
	// Timestamps puts the time before the text, in RFC 3339 with nanoseconds as Docker does. With LocalTime it is short and in the local zone.
	Timestamps, LocalTime bool
	// Prefix begins each line with "NAME | ". Label returns NAME; the default is POD/CONTAINER.
	Prefix bool
	Label  func(logapi.Source) string
	// Color gives the prefix of each container a color. Without it, a terminal gets no colors of the lines either.
	Color bool
	// JSON prints one logapi.Line per line.
	JSON bool
	// NoteMore prints a note if Query.Tail left out lines.
	NoteMore bool
	// Matters, if set, reports whether a node without logs fails a query that has found lines elsewhere. Such a node is always named.
	Matters func(node string) bool
}

// Print writes the matching lines to std.Out, and what is missing to std.Err. With Query.Follow it runs until ctx ends, and then returns nil.
// Errors: ErrIncomplete, or the API's refusal.
func Print(ctx context.Context, cluster *connect.Cluster, options Options, std stdio.Streams) error {
	p := newPrinter(options, std)
	err := Stream(ctx, cluster, options.Namespace, options.Query, p.record)
	if options.Query.Follow && ctx.Err() != nil {
		return nil
	}
	if err == nil && (p.incomplete || len(p.down) > 0 && !p.printed) {
		return ErrIncomplete
	}
	return err
}

// Stream calls take for each record of a query, except for heartbeats. A followed query resumes through another peer when its peer is lost.
func Stream(ctx context.Context, cluster *connect.Cluster, namespace string, query logapi.Query, take func(*logapi.Record) error) error {
	if err := query.Validate(); err != nil {
		return err
	}
	if namespace != "" && len(validation.IsDNS1123Label(namespace)) > 0 {
		return fmt.Errorf("%q is not a valid name of a namespace", namespace)
	}
	var cursor logapi.Cursor
	var heard time.Time
	for {
		err := request(ctx, cluster, namespace, query, func(record *logapi.Record) error {
			heard = time.Now()
			if *record == (logapi.Record{}) {
				return nil
			}
			cursor.Advance(record)
			return take(record)
		})
		var lost *lostError
		if !errors.As(err, &lost) || cursor.Since.IsZero() || time.Since(heard) > resumeFor {
			return err
		}
		query.Cursor = &cursor
		if errors.Is(err, errSilent) { // a peer that lost power has not closed its connection, which the client would use again
			fresh := *cluster
			if fresh.HTTP, err = rest.HTTPClientFor(cluster.Config); err != nil {
				return err
			}
			cluster = &fresh
		}
		if err := sleep.For(ctx, resumePause); err != nil {
			return err
		}
	}
}

// lostError is a failure that another peer may not have.
type lostError struct{ error }

func (e *lostError) Unwrap() error { return e.error }

var errSilent = fmt.Errorf("no response for %s", logapi.Silence)

// request runs a query on one peer.
func request(ctx context.Context, cluster *connect.Cluster, namespace string, query logapi.Query, take func(*logapi.Record) error) error {
	body, err := json.Marshal(query)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	silence := time.AfterFunc(2*logapi.Silence, func() { cancel(errSilent) }) // the peer first waits for silent nodes
	defer silence.Stop()
	post, err := http.NewRequestWithContext(ctx, http.MethodPost, cluster.Host+logapi.Path(namespace)+query.Parameters(), bytes.NewReader(body))
	if err != nil {
		return err
	}
	post.Header.Set("Content-Type", "application/json")
	response, err := cluster.HTTP.Do(post)
	if err != nil {
		return &lostError{fmt.Errorf("no peer is reachable: %w", cmp.Or(context.Cause(ctx), errors.Unwrap(err)))}
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return refusal(response)
	}
	for records := logapi.NewDecoder(response.Body); ; {
		silence.Reset(logapi.Silence)
		record, err := records.Next()
		silence.Stop() // a pager may block take for any time
		if err != nil {
			if cause := context.Cause(ctx); cause != nil {
				err = cause
			}
			return &lostError{fmt.Errorf("the logs are incomplete, because the connection to the peer was lost: %w", err)}
		}
		if err := take(record); err != nil {
			return err
		}
		if record.End != nil && record.End.Error != "" {
			return errors.New(stdio.Plain(record.End.Error))
		}
		if record.End != nil {
			return nil
		}
	}
}

func refusal(response *http.Response) error {
	err := connect.Refusal(response)
	if code := response.StatusCode; code >= http.StatusInternalServerError || code == http.StatusTooManyRequests {
		return &lostError{err}
	}
	return err
}
