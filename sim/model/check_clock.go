package model

import (
	"time"

	"shoal/consensus/store"
)

// clockBound is how far a revision may be in the future: the lead over the other clocks at which a peer must stop writing, plus the tolerance of
// those clocks.
const clockBound = store.MaxAhead + clockTolerance

const (
	// clockTolerance is how far a clock may be ahead and still count as correct.
	clockTolerance = time.Second
	// clockSampleTTL is how long a peer's reported clock is taken into account (peer/liveness/lease).
	clockSampleTTL = 10 * time.Second
)

// checkStamp verifies that a revision is not far in the future, which would force all later revisions there too. There is no guarantee if most of the
// connected clocks are wrong, because the correct clocks then appear wrong. Revisions from such clocks later spread to other shards, because a peer
// stamps above every revision that it has seen.
func (m *Model) checkStamp(s *shard, at store.Revision) {
	ahead := at.Time().Sub(m.time())
	if ahead <= clockBound || s.clockViolated {
		return
	}
	if m.misledTo > 0 && at.Time().Sub(m.misledTo.Time()) <= clockBound {
		m.misledTo = max(m.misledTo, at)
		return
	}
	s.clockViolated = true
	for _, n := range m.nodes {
		if n.clock.misled || n.clock.misledUntil > 0 && m.now-n.clock.misledUntil <= proposeTimeout+clientTimeout {
			s.clockViolated, m.misledTo = false, max(m.misledTo, at)
			m.tracef("shard %d has reached a revision that is %s ahead, by clocks most of which are wrong", s.number, ahead)
			return
		}
	}
	m.violate(checkerClock, "shard %d has reached a revision that is %s ahead", s.number, ahead)
}
