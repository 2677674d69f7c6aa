package consensus

import (
	"math/rand/v2"
	"time"

	"shoal/internal/sleep"
)

// A shard without a leader normally means that a host or a link has failed, and the cure is to try other peers quickly. If the voters only
// lack CPU, those attempts keep the voters from electing a leader, and the outage sustains itself. These limits apply instead while
// Config.Overloaded reports true.
const (
	// overloadedBackoff is the pause between two attempts of a request, and overloadedTurn the length of a turn in a crowd.
	overloadedBackoff = time.Second
	overloadedTurn    = 2 * time.Second
	// overloadedSpread is the time over which a crowd of watches reopens. All at once, they would depose the leader that they waited for.
	overloadedSpread = 10 * time.Second
	// overloadedCutOffAfter replaces cutOffAfter: the other replicas probably know no leader either.
	overloadedCutOffAfter = time.Minute
	// overloadedKeepaliveTimeout replaces keepaliveTimeout on new connections. Closing one costs the slow peer a handshake and forty watches.
	overloadedKeepaliveTimeout = 30 * time.Second
)

func (c *Config) overloaded() bool { return c.Overloaded != nil && c.Overloaded() }

// backoff is the pause after the current attempt. The first retry stays quick, because it often just follows a hint.
func (a *attempts) backoff() time.Duration {
	if a.made > 1 && a.client.cfg.overloaded() {
		return sleep.Jitter(overloadedBackoff)
	}
	return backoff(a.made - 1)
}

// turn is how long the request holds its crowd's turn.
func (a *attempts) turn() time.Duration {
	if a.client.cfg.overloaded() {
		return overloadedTurn
	}
	return turnOf(time.Since(a.failed))
}

// spread delays a watch whose crowd was released. It returns false if the request has ended meanwhile.
func (a *attempts) spread() bool {
	if a.needs != liveCopy || !a.endless || !a.client.cfg.overloaded() {
		return true
	}
	return a.wait(rand.N(overloadedSpread), nil)
}
