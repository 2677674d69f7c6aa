package entry

import (
	"context"
	"math/rand/v2"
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
		var err error
		switch told := e.Told(); {
		case told && !clock.Heard():
			err = e.askAgain(ctx, few(e.others(members.Addresses())))
		case !told && len(members.Alive()) > 1:
			err = e.AskAgain(ctx, members.Addresses())
		}
		if err != nil {
			return err
		}
	}
}

func few(addresses []string) []string {
	rand.Shuffle(len(addresses), func(i, j int) { addresses[i], addresses[j] = addresses[j], addresses[i] })
	return addresses[:min(len(addresses), belongAsks)]
}
