package lease

import (
	"time"

	"shoal/consensus/store"
)

// Moment is a point in time on both clocks of a process: the wall clock, which may jump, and the monotonic time since the process started.
type Moment struct {
	Wall time.Time // without monotonic reading
	Up   time.Duration
}

// jumped is how far the wall clock was set forward (or, negative, back) between two moments.
func (m Moment) jumped(since Moment) time.Duration { return m.Wall.Sub(since.Wall) - (m.Up - since.Up) }

// base is what the wall clock showed when Up was zero. It changes only when the clock is set, so bases from different moments can be compared.
func (m Moment) base() time.Duration { return time.Duration(m.Wall.UnixNano()) - m.Up }

// Verdict is how far a clock is ahead of the median of the clocks that the leader has recently measured. Clocks is the number of those
// clocks. Nodes is the number of full peers, or 0 if the leader does not know it yet.
type Verdict struct {
	Ahead  time.Duration `json:"ahead"`
	Clocks int           `json:"clocks"`
	Nodes  int           `json:"nodes"`
}

// empty reports whether the median may consist only of the clock being measured, as when a new leader has received only its own renewal.
func (v Verdict) empty() bool { return v.Clocks <= 1 && v.Nodes != 1 }

// byMost reports whether the median covers a majority of the nodes' clocks. An even number of clocks is rounded down to an odd one, because
// half of the clocks may contradict the other half.
func (v Verdict) byMost() bool {
	odd := v.Clocks - (v.Clocks+1)%2
	return 2*odd > v.Nodes && v.Nodes > 0
}

// Clock is the offset of a peer's clock from the median, as renewals measure it, to within a round trip. Between two renewals it follows jumps of
// the peer's own clock, so that no write is stamped by a clock that was just set wrong.
type Clock struct {
	verdict Verdict
	at      Moment
	known   bool
	heard   time.Duration // Up at the last exchange
	asked   bool          // at least one exchange has happened
}

// Note records a measurement, and reports whether it was accepted. During a partition, wrong clocks may dominate the few reachable nodes.
// So a median of a minority, and of fewer clocks than before, cannot change whether this clock is considered right.
func (c *Clock) Note(v Verdict, at Moment) bool {
	c.heard = at.Up
	c.asked = true
	if v.empty() {
		return false
	}
	if before, known := c.Ahead(at); known && !v.byMost() && v.Clocks < c.verdict.Clocks {
		if right(before) != right(v.Ahead) {
			return false
		}
		v.Clocks = c.verdict.Clocks // the result agrees with the earlier, larger sample
	}
	c.verdict = v
	c.at = at
	c.known = true
	return true
}

func right(ahead time.Duration) bool { return store.CheckOffset(ahead) == nil }

// Ahead returns how far the clock is ahead of the median. known is false before the first accepted measurement.
func (c *Clock) Ahead(now Moment) (by time.Duration, known bool) {
	if !c.known {
		return 0, false
	}
	return c.verdict.Ahead + now.jumped(c.at), true
}

// HeardWithin is the time within which a live node reaches the leader, even if it has just missed one renewal.
const HeardWithin = RenewInterval + RenewTimeout

// Heard reports whether the meta leader has just responded.
func (c *Clock) Heard(now Moment) bool { return c.HeardWithin(HeardWithin, now) }

// HeardWithin reports whether the last exchange with the meta leader began at most age ago.
func (c *Clock) HeardWithin(age time.Duration, now Moment) bool {
	return c.asked && now.Up-c.heard <= age
}

// Exchange derives the offset of a peer's clock from one renewal. asked and answered are by the peer's clock, renewed is the leader's wall clock at
// the renewal, and told is the offset of the leader's clock. A round trip above RenewTimeout is too imprecise, and gives the zero Verdict.
func Exchange(asked, answered Moment, renewed time.Time, told Verdict) Verdict {
	if answered.Up-asked.Up > RenewTimeout {
		return Verdict{}
	}
	middle := asked.Wall.Add((answered.Up - asked.Up) / 2)
	told.Ahead += middle.Sub(renewed)
	return told
}
