package history

import (
	"context"
	"fmt"
	"net/http"
	"slices"

	"shoal/consensus/store"
	"shoal/peer/transport/noderpc"
)

// path is the route on which peers query each other's archives.
const path = "/history"

// Query requests data about one shard from an archive.
type Query struct {
	About    Subject  `json:"about"`
	Shard    uint64   `json:"shard"`
	Prefixes []string `json:"prefixes,omitempty"`
	// Namespace, if set, is the only one for which the response must be complete.
	Namespace string `json:"namespace,omitempty"`
	// Partial accepts the changes of a segment that has lost some of them.
	Partial bool `json:"partial,omitempty"`
	// At is the revision of the state. For changes, the range is (After, At].
	At    store.Revision `json:"at,omitempty"`
	After store.Revision `json:"after,omitempty"`
	// Noted selects only the changes for which Change.Noted is true.
	Noted bool `json:"noted,omitempty"`
	// AfterKey continues a truncated response about the state.
	AfterKey string `json:"afterKey,omitempty"`
}

// Subject is the kind of a query.
type Subject string

// The subjects.
const (
	aboutSpans   Subject = "spans"
	aboutState   Subject = "state"
	aboutChanges Subject = "changes"
)

type response struct {
	Spans []Span `json:"spans,omitempty"`
	// UpTo is the revision up to which the changes are complete. More means that the state is truncated.
	UpTo store.Revision `json:"upTo,omitempty"`
	More bool           `json:"more,omitempty"`
	// Partial means that some changes up to UpTo are lost.
	Partial bool `json:"partial,omitempty"`
	// Blocks is the encoding of changes between peers.
	Blocks  []byte `json:"blocks,omitempty"`
	changes []Change
}

func (a *Archive) respond(q Query) (out response, err error) {
	s := a.current(q.Shard)
	if s == nil {
		s = &shardArchive{}
	}
	switch q.About {
	case aboutSpans:
		out.Spans = s.spans(q)
	case aboutState:
		out.changes, err = s.state(q)
		out.changes = slices.DeleteFunc(out.changes, func(c Change) bool { return c.Key <= q.AfterKey })
	case aboutChanges:
		out, err = s.changes(q)
	default:
		err = fmt.Errorf("no archive of this version knows of %q", q.About)
	}
	return out, err
}

// maxBlocks is the size at which a response to another peer is truncated. With one more block and in base64, it still fits into a call.
const maxBlocks = 1 << 20

// Handle serves the queries of other peers.
func (a *Archive) Handle(mux *http.ServeMux) {
	mux.Handle("POST "+path, noderpc.Handler(func(_ *http.Request, q Query) (response, error) {
		out, err := a.respond(q)
		var p packer
		for i := range out.changes {
			if len(p.blocks) >= maxBlocks {
				out.UpTo, out.More = out.changes[i-1].Revision, true
				break
			}
			p.add(&out.changes[i])
		}
		p.close(0)
		out.Blocks = p.blocks
		return out, err
	}))
}

// query queries a peer's archive. An empty ID selects this peer.
func (r *Reader) query(ctx context.Context, peerID string, q Query) (out response, err error) {
	if peerID == "" {
		return r.Archive.respond(q)
	}
	timeout := readTimeout
	if q.About == aboutSpans {
		timeout = spansTimeout
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	if err = r.Calls.Post(ctx, peerID, path, q, &out); err == nil {
		out.changes, err = unpack(out.Blocks)
	}
	return out, err
}
