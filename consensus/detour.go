package consensus

import (
	"errors"
	"sync/atomic"
	"time"
)

const (
	// detourAfter is how long a failed attempt at the local replica must have taken to start a detour.
	detourAfter = 500 * time.Millisecond
	// detourFor is how long requests bypass the replica before one of them probes it again.
	detourFor = 2 * time.Second
)

// detour is a circuit breaker that routes requests around an unresponsive local replica. The replica may be cut off from its leader, while
// other replicas that this peer can reach are not. Without the detour, each request would spend one or two attempts to find that out, and
// each write that timed out would have an unknown outcome.
type detour struct {
	// until is when the next probe is due, by Config.Elapsed; 0 without a detour.
	until atomic.Int64
	// term is the term of the replica's leader when the attempt failed, or 0 if it had none.
	term atomic.Uint64
}

// begin records a failed attempt that lasted for took.
func (d *detour) begin(now, took time.Duration, term uint64) {
	if took < detourAfter {
		return
	}
	d.term.Store(term)
	d.until.Store(int64(now + detourFor))
}

// end records that the replica has responded.
func (d *detour) end() {
	if d.set() {
		d.until.Store(0)
	}
}

func (d *detour) set() bool { return d.until.Load() != 0 }

// taken reports whether a request should bypass the replica. term is the term of the replica's current leader, or 0 if it has none. A
// leader of another term ends the detour.
func (d *detour) taken(now time.Duration, term uint64) bool {
	until := d.until.Load()
	if until == 0 {
		return false
	}
	if term != 0 && term != d.term.Load() {
		d.end()
		return false
	}
	return int64(now) < until || !d.until.CompareAndSwap(until, int64(now+detourFor))
}

// passedOver reports whether a request should bypass this replica.
func (r *replica) passedOver() bool {
	return r.detour.set() && r.detour.taken(r.raft.cfg.Elapsed(), r.raft.leaders.term(r.shard))
}

// noteAnswer records the outcome of an attempt that needed a quorum.
func (r *replica) noteAnswer(begun time.Time, err error) {
	if _, ok := errors.AsType[*tryAgain](err); ok {
		r.detour.begin(r.raft.cfg.Elapsed(), time.Since(begun), r.raft.leaders.term(r.shard))
	} else {
		r.detour.end()
	}
}
