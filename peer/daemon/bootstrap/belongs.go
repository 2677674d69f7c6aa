package bootstrap

import (
	"context"
	"time"

	"shoal/mesh/membership"
	"shoal/peer/liveness/clock"
)

const (
	// belongEvery is how often a peer that cannot reach the meta leader asks other peers whether it is still a member.
	belongEvery = 5 * time.Second
	// belongRarely is the limit of the backoff while the peer sees other members in gossip. In that case all peers are probably asking, and
	// the hosts are already overloaded. A peer that was removed during a partition sees no members.
	belongRarely = time.Minute
	// belongAsks is how many peers are asked each time. Without a meta leader all peers ask, and each request costs a TLS handshake.
	belongAsks = 4
	// unseenEvery is how often a peer that got no response at startup looks for other members. The check comes in time, because no
	// singleton pod starts here until the lease has been held for a second.
	unseenEvery = 100 * time.Millisecond
)

// Belongs blocks until this peer must stop, and returns the reason: another process has its key, its data directory is outdated, or it was
// removed from the cluster while unreachable. It returns nil when ctx is done.
func (e *Entry) Belongs(ctx context.Context, members *membership.Membership, clock *clock.Clock) error {
	var asking backoff
	for {
		pause := belongEvery
		if !e.Told() {
			pause = unseenEvery
		}
		select {
		case <-ctx.Done():
			return nil
		case <-members.Done(): // gossip has resolved an ID conflict in favour of the other process
			return e.errElsewhere("another address")
		case <-time.After(pause):
		}
		told, heard, alone := e.Told(), clock.Heard(), len(members.Alive()) < 2
		if asking.waits(told && !heard && !alone) {
			continue
		}
		others := func() []string { return e.others(members.Addresses()) }
		if err := e.askAgain(ctx, whomToAsk(told, heard, alone, others)); err != nil {
			return err
		}
	}
}

// backoff doubles the pause between requests, in ticks of belongEvery.
type backoff struct{ pause, left int }

// waits reports whether to skip this tick's request. If reason is false, it resets the backoff and returns false.
func (p *backoff) waits(reason bool) bool {
	if !reason {
		*p = backoff{}
		return false
	}
	if p.left--; p.left > 0 {
		return true
	}
	p.pause = min(max(2*p.pause, 1), int(belongRarely/belongEvery))
	p.left = p.pause
	return false
}

// whomToAsk selects the peers to ask whether this peer is still a member: all known peers if none has responded since startup and gossip
// now has members, a few if the meta leader is unreachable, and otherwise none.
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
