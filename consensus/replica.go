package consensus

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"shoal/consensus/fsm"
	"shoal/consensus/readlease"
	"shoal/consensus/store"
)

// How long one attempt at a replica may take before another is made.
const (
	readAttempt  = time.Second
	writeAttempt = 2 * time.Second
	// staleAfter is when a replica that found no quorum since its start answers
	// local reads with what its disk held.
	staleAfter = 5 * time.Second
)

// replica is a running local replica: it proposes to its shard (batch.go), reads from it (confirm.go), and follows its group (members.go,
// leadership.go).
type replica struct {
	raft      *raft
	shard, id uint64
	machine   atomic.Pointer[fsm.Machine]
	// ready says that the replica shows at least what it showed before it was
	// started: until then its log may not be replayed.
	ready atomic.Bool
	// away are this host's watches that read from other peers until the replica is ready.
	away *awayWatches
	// cutOff says that the replica has not known a leader for some time.
	cutOff atomic.Bool
	// leading follows reported leaderships.
	leading atomic.Bool
	// members is the group as it was last read, nil before; regrouped says that it
	// has to be read again.
	members       atomic.Pointer[membership]
	regrouped     chan struct{}
	confirmations confirmations
	batches       batches
	lease         *readlease.Lease
	detour        detour
	snapshots     snapshots
	// withholds is there if the replica was started by a recovery: see Config.Withheld.
	withholds func(ctx context.Context, cmd []byte) bool
	cancel    context.CancelFunc
}

// view is the newest View of a ready replica.
func (r *replica) view() (store.View, bool) {
	if m := r.machine.Load(); m != nil && r.ready.Load() {
		return m.View(), true
	}
	return store.View{}, false
}

// becomeReady makes the replica answer, also the watches that went elsewhere meanwhile.
func (r *replica) becomeReady() {
	r.ready.Store(true)
	r.away.callHome(r.shard)
	r.raft.changed.broadcast()
}

// awaitReady waits until the replica has caught up with a quorum once, or for lack
// of one long enough to trust that its own log is replayed.
func (r *replica) awaitReady(ctx context.Context) {
	start := time.Now()
	for ctx.Err() == nil {
		attempt, cancel := context.WithTimeout(ctx, readAttempt)
		_, err := r.confirmed(attempt)
		cancel()
		m := r.machine.Load()
		if err == nil || (time.Since(start) > staleAfter && m != nil && m.View().Revision() > 0) {
			r.becomeReady()
			return
		}
		select {
		case <-ctx.Done():
		case <-time.After(20 * time.Millisecond):
		}
	}
}

// cutOffAfter is how long a replica may know no leader before watches leave it: what is
// written elsewhere does not reach it.
const cutOffAfter = 5 * time.Second

var errCutOff = errors.New("its replica is cut off from the others")

// leaveCutOff makes watches leave the replica while it is cut off, until ctx ends.
func (r *replica) leaveCutOff(ctx context.Context) {
	for {
		info, changed := r.raft.leaders.get(r.shard)
		if info.LeaderID != 0 {
			r.cutOff.Store(false)
			select {
			case <-ctx.Done():
				return
			case <-changed:
			}
			continue
		}
		select {
		case <-ctx.Done():
			return
		case <-changed:
		case <-time.After(cutOffAfter):
			if now, _ := r.raft.leaders.get(r.shard); now.LeaderID == 0 {
				r.cutOff.Store(true)
				if m := r.machine.Load(); m != nil {
					m.Detach() // again and again: those that stay look elsewhere each time
				}
			}
		}
	}
}
