package fleet

import (
	"context"
	"time"

	"shoal/internal/sleep"
)

// identityEvery is how often the machines are looked at for two of one identity. A container takes longer to start and stop.
const identityEvery = 5 * time.Millisecond

// watchIdentities holds that no two containers of one identity run at once, on any machines, whatever the store knows. A frozen container does
// not run. Nor do those of a paused machine, until its watchdog has looked: no software can act before a host resumes.
func (r *run) watchIdentities(ctx context.Context) {
	for sleep.For(ctx, identityEvery) == nil {
		where := map[string]string{}
		for _, m := range r.fleet.Machines() {
			if m.unwatched.Load() {
				continue
			}
			for _, pod := range m.identities() {
				if other, twice := where[pod]; twice {
					r.blame("identity", "%s runs on %s and on %s", pod, other, m.Name)
				}
				where[pod] = m.Name
			}
		}
	}
}
