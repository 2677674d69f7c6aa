package consensus

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"shoal/consensus/fsm"
	"shoal/consensus/store"
)

// An idle remote watch occasionally gets a progress mark: to resume on another peer, it needs a position that is still within the history.
// Each peer has dozens of watches on each shard, so a mark is sent only when a watch lags by a fraction of the history's age or size limit.
// An idle shard sends nothing, because the connection's keepalive detects dead peers.
const (
	watchBeat    = 5 * time.Second
	beatsPerAge  = 8
	beatsPerSize = 64
)

// beats sends progress marks to the watches that this host serves to other peers.
type beats struct {
	history store.Limits

	mu      sync.Mutex
	readers map[*remoteReader]struct{}
}

// remoteReader is one such watch. heard is the last revision that was sent to it.
type remoteReader struct {
	sub   *fsm.Subscription
	heard atomic.Int64
	// behind is how long the watch has lagged the shard, and churn is the shard's Churn when the watch was last up to date.
	behind time.Duration
	churn  int64
}

// add registers a subscription whose reader has been sent the subscription's current position.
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

// run calls beat periodically until ctx is done.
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

// beat sends a progress mark to each watch that lags far behind its shard.
func (b *beats) beat() {
	b.mu.Lock()
	defer b.mu.Unlock()
	for r := range b.readers {
		view := r.sub.View()
		if view.Revision() > store.Revision(r.heard.Load()) {
			r.behind += watchBeat
			passed := view.Churn() - r.churn // negative after a snapshot was restored
			if r.behind < b.history.Age/beatsPerAge && passed >= 0 && passed < b.history.Bytes/beatsPerSize {
				continue
			}
			r.sub.MarkUnasked()
		}
		r.behind, r.churn = 0, view.Churn()
	}
}
