package fleet

import (
	"context"
	"time"

	"shoal/internal/sleep"
)

// identityEvery is the interval between checks for a duplicate singleton pod. It is shorter than a container's start and stop.
const identityEvery = 5 * time.Millisecond

// watchIdentities checks that no singleton pod runs twice at once, on any machines and whatever the store says. Frozen containers do not count. Nor
// do those of a paused machine until its watchdog has run, because no software can act before a host resumes.
func (r *run) watchIdentities(ctx context.Context) {
	for sleep.For(ctx, identityEvery) == nil {
		where := map[string]string{}
		for _, m := range r.fleet.Machines() {
			if m.unwatched.Load() {
				continue
			}
			for _, pod := range m.identities() {
				if other, twice := where[pod]; twice {
					r.violate("identity", "%s runs on %s and on %s", pod, other, m.Name)
				}
				where[pod] = m.Name
			}
		}
	}
}
