package consensus

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"shoal/consensus/fsm"
	"shoal/consensus/store"
)

// Another peer's watch that has had nothing else is told now and then how far it has come: if it changes peers, the history has to reach back
// that far. Each peer has dozens on each shard, so they are told only when a part of the history's limits has passed. Where nothing happens nothing
// is said; whether the other side lives is the connection's affair.
const (
	watchBeat    = 5 * time.Second
	beatsPerAge  = 8
	beatsPerSize = 64
)

// beats are the watches that other peers read here.
type beats struct {
	history store.Limits

	mu      sync.Mutex
	readers map[*remoteReader]struct{}
}

// remoteReader is one of them. heard is the revision of what it was sent last.
type remoteReader struct {
	sub   *fsm.Subscription
	heard atomic.Int64
	// behind is for how long it has not been up to date, churn the shard's when it was.
	behind time.Duration
	churn  int64
}

// add begins to beat for a subscription that is told to have begun where it stands.
func (b *beats) add(sub *fsm.Subscription) *remoteReader {
	r := &remoteReader{sub: sub, churn: sub.View().Churn()}
	r.heard.Store(int64(sub.Position()))
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.readers == nil {
		b.readers = map[*remoteReader]struct{}{}
	}
	b.readers[r] = struct{}{}
	return r
}

func (b *beats) remove(r *remoteReader) {
	b.mu.Lock()
	defer b.mu.Unlock()
	delete(b.readers, r)
}

// run beats until ctx ends.
func (b *beats) run(ctx context.Context) {
	ticker := time.NewTicker(watchBeat)
	defer ticker.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
			b.beat()
		}
	}
}

// beat has those told whose shard is much further than they know.
func (b *beats) beat() {
	b.mu.Lock()
	defer b.mu.Unlock()
	for r := range b.readers {
		view := r.sub.View()
		if view.Revision() > store.Revision(r.heard.Load()) {
			r.behind += watchBeat
			passed := view.Churn() - r.churn // below zero after a snapshot
			if r.behind < b.history.Age/beatsPerAge && passed >= 0 && passed < b.history.Bytes/beatsPerSize {
				continue
			}
			r.sub.MarkUnasked()
		}
		r.behind, r.churn = 0, view.Churn()
	}
}
