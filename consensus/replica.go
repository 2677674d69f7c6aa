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

// The timeouts of one attempt at a replica.
const (
	readAttempt  = time.Second
	writeAttempt = 2 * time.Second
	// staleAfter is how long after its start a replica without a quorum begins to serve Local reads from the state on its disk.
	staleAfter = 5 * time.Second
)

// replica is a running local replica: it proposes to its shard (batch.go), reads from it (confirm.go), and follows its group (members.go,
// leadership.go).
type replica struct {
	raft      *raft
	shard, id uint64
	machine   atomic.Pointer[fsm.Machine]
	// ready is set once the replica's state is at least as new as before its restart. Until then it may still be replaying its log.
	ready atomic.Bool
	// away are this host's watches that read from other peers until the replica is ready.
	away *awayWatches
	// cutOff is set while the replica has known no leader for cutOffAfter.
	cutOff atomic.Bool
	// leading is the leadership that followLeadership last reported.
	leading atomic.Bool
	// members is the cached membership, nil before the first read. regrouped signals that it must be read again.
	members       atomic.Pointer[membership]
	regrouped     chan struct{}
	confirmations confirmations
	batches       batches
	lease         *readlease.Lease
	detour        detour
	progress      progress
	snapshots     snapshots
	// withholds is set if the replica was started during a recovery: see Config.Withheld.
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

// becomeReady lets the replica serve reads, and moves this host's remote watches of the shard to it.
func (r *replica) becomeReady() {
	r.ready.Store(true)
	r.away.callHome(r.shard)
	r.raft.changed.broadcast()
}

// awaitReady marks the replica ready after its first linearizable read. Without a quorum it does so after staleAfter, assuming that the log
// has been replayed by then.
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

// cutOffAfter is how long a replica may know no leader before watches leave it, because it no longer receives the shard's writes.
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
		timeout := cutOffAfter
		if r.raft.cfg.overloaded() {
			timeout = overloadedCutOffAfter
		}
		select {
		case <-ctx.Done():
			return
		case <-changed:
		case <-time.After(timeout):
			if now, _ := r.raft.leaders.get(r.shard); now.LeaderID == 0 {
				r.cutOff.Store(true)
				if m := r.machine.Load(); m != nil {
					m.Detach() // repeated after each timeout, so that watches with Stay look for a better source each time
				}
			}
		}
	}
}
