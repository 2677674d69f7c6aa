package lease

import (
	"time"

	"shoal/internal/rules/deadlines"
)

// Standing tracks since when the store has shown this node as reachable. The zero Standing belongs to a node that is marked lost.
//
// A fenced node that renews its lease again waits until Note returns zero, and then until it has applied each shard's decisions about its
// pods. Only then may its singleton pods run.
type Standing struct{ since time.Time }

// StandFor is how long the store must show a node as reachable before its singleton pods run again. By then, shard leaders that saw the node lost
// have committed their evictions, or see that it is back.
const StandFor = deadlines.Stand

// Note records what was read at now, and returns how much longer the node must wait.
func (s *Standing) Note(lost bool, now time.Time) time.Duration {
	switch {
	case lost:
		s.since = time.Time{}
		return StandFor
	case s.since.IsZero():
		s.since = now
	}
	return max(0, StandFor-now.Sub(s.since))
}
