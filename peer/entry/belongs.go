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
	// belongAsks is how many it asks each time. Without a meta leader all peers do so, and each question is a TLS handshake.
	belongAsks = 4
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
		}
		others := func() []string { return e.others(members.Addresses()) }
		if err := e.askAgain(ctx, whomToAsk(e.Told(), clock.Heard(), len(members.Alive()) < 2, others)); err != nil {
			return err
		}
	}
}

// whomToAsk is who of the others is asked whether this peer belongs to them: nobody while the meta leader hears it, or while it has seen nobody yet.
func whomToAsk(told, heard, alone bool, others func() []string) []string {
	switch {
	case told && !heard:
		all := shuffled(others())
		return all[:min(len(all), belongAsks)]
	case !told && !alone:
		return others()
	}
	return nil
}
