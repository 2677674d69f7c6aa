package fleet

import (
	"context"
	"time"

	"shoal/internal/sleep"
)

// watchRestarts checks that no control plane failure restarts a container. Only containers on a machine that lost power, and those of fenced pods,
// may restart.
func (r *run) watchRestarts(ctx context.Context) {
	for sleep.For(ctx, time.Second) == nil {
		for _, m := range r.fleet.Machines() {
			for _, name := range m.restarted() {
				if !r.excused(m) {
					r.violate("restarts", "%s was restarted on %s, which has never lost its power", name, m.Name)
				}
			}
		}
	}
}
