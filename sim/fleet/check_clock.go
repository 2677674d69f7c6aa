package fleet

import (
	"context"
	"time"

	"shoal/consensus/store"
	"shoal/internal/rules/deadlines"
	"shoal/internal/sleep"
)

// clockAhead is how far a revision may be ahead of true time: the clock offset at which a peer stops stamping revisions, plus the further offset that
// a slightly wrong clock may have by the time its peer notices.
const clockAhead = 3 * time.Second

// clocks checks that no revision is stamped with a future time: a peer must notice that its clock is wrong.
func (r *run) clocks(replicas []replicaView, now time.Time) {
	for _, replica := range replicas {
		if ahead := replica.view.Revision().Time().Sub(now); ahead > clockAhead {
			r.violate("clock", "shard %d is at a revision of %s", replica.shard, replica.view.Revision().Time().Sub(r.begun))
		}
	}
}

// watchSkews checks that no peer considers its clock wrong. It is only for scripts, which leave all clocks correct. It samples twice per renewal,
// because the next renewal can correct a false verdict.
func (r *run) watchSkews(ctx context.Context) {
	blamed := map[*Machine]bool{}
	for sleep.For(ctx, deadlines.Renew/2) == nil {
		for _, m := range r.fleet.Machines() {
			inside, there := r.fleet.Inside(m)
			if !there || inside.ClockAhead == nil || blamed[m] {
				continue
			}
			ahead, _ := inside.ClockAhead()
			blamed[m] = r.checkSkew(m.Name, ahead)
		}
	}
}

// checkSkew records a violation if a peer's estimate of its clock offset stops it from stamping revisions, and reports whether it did.
func (r *run) checkSkew(machine string, ahead time.Duration) bool {
	err := store.CheckOffset(ahead)
	if err != nil {
		r.violate("verdicts", "the clock of %s is right, but its peer takes it to be %v", machine, err)
	}
	return err != nil
}
