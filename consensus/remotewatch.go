package consensus

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"

	"shoal/consensus/store"
)

// remoteWatch reads a watch from another peer.
type remoteWatch struct {
	peers         *peers
	peer          string
	shard         uint64
	progress      bool
	stream        grpc.ClientStream
	cancel        context.CancelFunc
	at, recovered store.Revision
	// marked is set once any progress mark was requested. marks are the requests not yet sent, and sending is set while sendMarks runs.
	marked  atomic.Bool
	mu      sync.Mutex
	marks   []store.Revision
	sending bool
}

func (p *peers) watch(ctx context.Context, peer string, shard uint64, opts WatchOptions) (*remoteWatch, error) {
	// The stream outlives ctx, which bounds only the opening.
	living, cancel := context.WithCancel(p.life.ctx)
	opening := context.AfterFunc(ctx, cancel)
	w := &remoteWatch{peers: p, peer: peer, shard: shard, progress: opts.Progress, cancel: cancel}
	slow := time.AfterFunc(readAttempt+answerSlack, cancel)
	defer slow.Stop()
	stream, err := p.open(living, peer, methodWatch, call{Shard: shard, Watch: &opts})
	if err != nil {
		cancel()
		return nil, err
	}
	first, err := p.receive(stream, peer, shard)
	if err != nil {
		cancel()
		return nil, err
	}
	if !opening() || !slow.Stop() {
		cancel()
		return nil, &tryAgain{cause: fmt.Errorf("peer %s: too slow", peer)}
	}
	w.stream, w.at, w.recovered = stream, first.At, first.Recovered
	if opts.After == 0 { // otherwise At is the reader's own revision, which, like a progress mark, may be ahead of every replica
		p.heard.note(shard, word{peer, first.At})
	}
	return w, nil
}

func (w *remoteWatch) Position() store.Revision { return w.at }

func (w *remoteWatch) Recovered() store.Revision { return w.recovered }

func (w *remoteWatch) Stop() { w.cancel() }

// Mark forwards a request for a progress mark without blocking. As in a local subscription, only the lowest and the highest pending
// revision are kept.
func (w *remoteWatch) Mark(rev store.Revision) {
	w.marked.Store(true)
	w.mu.Lock()
	defer w.mu.Unlock()
	w.marks = append(w.marks, rev)
	slices.Sort(w.marks)
	if n := len(w.marks); n > 2 {
		w.marks = append(w.marks[:1], w.marks[n-1])
	}
	w.sending = w.sending || w.peers.life.serve(w.sendMarks)
}

// sendMarks sends the pending requests and exits. It is started on demand, because a peer has hundreds of watches that rarely need a mark.
// If a send fails, the stream is broken, and Next reports that.
func (w *remoteWatch) sendMarks() {
	for {
		w.mu.Lock()
		marks := w.marks
		w.marks, w.sending = nil, len(marks) > 0
		w.mu.Unlock()
		if len(marks) == 0 {
			return
		}
		for _, rev := range marks {
			if w.stream.SendMsg(&call{Shard: w.shard, UpTo: rev}) != nil {
				w.cancel()
				return
			}
		}
	}
}

func (w *remoteWatch) Next(ctx context.Context) ([]store.Event, error) {
	defer context.AfterFunc(ctx, w.cancel)()
	for {
		a, err := w.peers.receive(w.stream, w.peer, w.shard)
		if ctx.Err() != nil {
			return nil, ctx.Err()
		}
		if err != nil {
			return nil, err
		}
		events, err := store.DecodeEvents(a.Events)
		if err != nil {
			return nil, fmt.Errorf("peer %s: %w", w.peer, err)
		}
		kept, changed := events[:0], store.Revision(0)
		for _, ev := range events {
			w.peers.clock.observe(ev.Revision)
			w.at = max(w.at, ev.Revision)
			if !ev.Progress {
				changed = ev.Revision
			}
			if !ev.Progress || w.progress || w.marked.Load() {
				kept = append(kept, ev)
			}
		}
		if len(kept) > 0 {
			w.peers.heard.note(w.shard, word{w.peer, changed})
			return kept, nil
		}
	}
}
