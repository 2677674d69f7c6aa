package entry

import (
	"context"
	"time"

	"shoal/mesh/membership"
	"shoal/peer/clock"
)

const (
	// belongEvery is how often a peer that the meta leader does not hear asks the others whether it still belongs to them.
	belongEvery = 5 * time.Second
	// unseenEvery is how often one looks for others that has started without an answer of any. Before its lease has lasted for a second, nothing
	// starts here that must not run twice.
	unseenEvery = 100 * time.Millisecond
)

// Belongs returns when this peer may not go on, because another process has its key, or because it was removed from the cluster while no peer could
// tell it; or nil when ctx ends.
func (e *Entry) Belongs(ctx context.Context, members *membership.Membership, clock *clock.Clock) error {
	for {
		pause := belongEvery
		if !e.Told() {
			pause = unseenEvery
		}
		select {
		case <-ctx.Done():
			return nil
		case <-members.Done(): // gossip has asked the others who of two is this peer
			return e.errElsewhere("another address")
		case <-time.After(pause):
			if e.Told() && !clock.Heard() || !e.Told() && len(members.Alive()) > 1 {
				if err := e.AskAgain(ctx, members.Addresses()); err != nil {
					return err
				}
			}
		}
	}
}
