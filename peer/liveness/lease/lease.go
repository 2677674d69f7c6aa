// Package lease holds the pure rules for leases and clocks: which nodes' leases have expired, a peer's clock offset, and when an isolated peer
// fences its pods.
//
// Package peer feeds it with the real clocks, sim/model with simulated ones.
package lease

import (
	"maps"
	"slices"
	"time"

	"shoal/internal/deadlines"
	"shoal/runtime/containerd/fence"
)

// Times of the lease. A node is lost when the meta leader has not heard of it for repair.Options.LeaseTimeout.
const (
	// RenewInterval is the pause between two renewals.
	RenewInterval = deadlines.Renew
	// RenewTimeout bounds one attempt.
	RenewTimeout = deadlines.RenewTimeout
	// JudgeInterval is how often leases are looked at. It bounds how late a loss is noticed.
	JudgeInterval = deadlines.Judge
	// TakeoverGrace is what nodes are given, on top of the lease, to find a new meta leader. Too little would take all of them for lost
	// at once, which stops evictions; a node that is really lost is not waited for, because gossip says so.
	TakeoverGrace = 3 * time.Second
)

// readingAge is how long a node's clock counts without being heard of.
const readingAge = 10 * time.Second

// Table is when each node last renewed its lease with a peer, by that peer's clock, and how far the node's clock was ahead then. Liveness
// lives here and in no log. The zero Table is empty.
type Table struct {
	at     map[string]time.Time
	clocks map[string]reading
	median median
	lost   map[string]bool // nil before the first judgement
	nodes  int             // 0 before the first judgement
}

// reading is what a node's clock shows, as Moment.base counts it. A renewal that was long on its way, or that waited long to be looked at, makes it
// seem earlier than it is, never later: the latest of some seconds counts.
type reading struct {
	before, latest time.Duration // of the span before this one, and of this one
	since, heard   time.Duration // Up, when this span began, and when the node was last heard
}

func (r reading) clock() time.Duration { return max(r.before, r.latest) }

// with takes in what the clock showed at a moment. What no delay explains was set back.
func (r reading) with(clock, up time.Duration) reading {
	switch {
	case up-r.heard > readingAge || r.clock()-clock > readingAge:
		return reading{clock, clock, up, up}
	case up-r.since > readingAge/2:
		return reading{r.latest, clock, up, up}
	}
	return reading{r.before, max(r.latest, clock), r.since, up}
}

// Renew notes a renewal, and that the node's clock was ahead of this one then.
func (t *Table) Renew(node string, at time.Time, ahead time.Duration, now Moment) {
	if t.at == nil {
		t.at, t.clocks = map[string]time.Time{}, map[string]reading{}
	}
	clock := ahead + now.base()
	read, known := t.clocks[node]
	if !known {
		read = reading{clock, clock, now.Up, now.Up}
	}
	t.at[node], t.clocks[node] = at, read.with(clock, now.Up)
	t.median.heard++
}

// RenewGuest notes a renewal without a clock: guests have no say in the cluster's time.
func (t *Table) RenewGuest(node string, at time.Time) {
	if t.at == nil {
		t.at, t.clocks = map[string]time.Time{}, map[string]reading{}
	}
	t.at[node] = at
}

// median is the middle one of all clocks, as it was found a moment ago.
type median struct {
	known bool
	clock time.Duration // see Moment.base
	at    time.Duration // Up, when it was found
	heard int           // renewals since
}

// stale reports whether the median of so many clocks has to be found again. That costs as much as there are clocks, and is asked for with every
// renewal of each, so it is done when an eighth of them have been heard of anew: a median cannot have moved far by those. Few are always asked.
func (m *median) stale(now Moment, clocks int) bool {
	return !m.known || m.heard > clocks/8 || clocks < 16 || now.Up-m.at > JudgeInterval
}

// Ahead is how far this peer's clock is ahead of the median of all clocks that the table has heard of. It takes into account that this
// peer's own clock may have jumped since the others were heard of. Of an even number the earlier one of the middle is taken: two peers
// cannot tell which of them is wrong, and a clock that is behind does no lasting harm.
func (t *Table) Ahead(now Moment) time.Duration {
	if t.median.stale(now, len(t.clocks)) {
		t.findMedian(now)
	}
	if !t.median.known {
		return 0
	}
	return now.base() - t.median.clock
}

// Verdict is Ahead, of as many nodes as were judged.
func (t *Table) Verdict(now Moment) Verdict {
	ahead := t.Ahead(now)
	return Verdict{Ahead: ahead, Clocks: len(t.clocks), Nodes: t.nodes}
}

// findMedian forgets clocks that were not heard of for long, and finds the middle one of the others.
func (t *Table) findMedian(now Moment) {
	clocks := make([]time.Duration, 0, len(t.clocks))
	for node, read := range t.clocks {
		if now.Up-read.heard > readingAge {
			delete(t.clocks, node)
		} else {
			clocks = append(clocks, read.clock())
		}
	}
	if len(clocks) == 1 {
		// A table that has just begun may have heard of nobody but the one whose clock is wrong, so this peer's own has a say as well.
		clocks = append(clocks, now.base())
	}
	t.median = median{at: now.Up}
	if len(clocks) > 0 {
		slices.Sort(clocks)
		t.median.known, t.median.clock = true, clocks[(len(clocks)-1)/2]
	}
}

// Offsets is how far every node's clock that was heard of lately is ahead of the median.
func (t *Table) Offsets(now Moment) map[string]time.Duration {
	t.Ahead(now)
	offsets := map[string]time.Duration{}
	for node, read := range t.clocks {
		offsets[node] = read.clock() - t.median.clock
	}
	return offsets
}

// Judged takes in which of so many nodes were judged lost: their renewals do not count any more. nil ends a leadership.
func (t *Table) Judged(lost map[string]bool, nodes int) { t.lost, t.nodes = lost, nodes }

// Revoked reports whether a node's renewals do not count. Before the first judgement nobody's do.
func (t *Table) Revoked(node string) bool { return t.lost == nil || t.lost[node] }

// Renewed is when a node last renewed; false if it never did.
func (t *Table) Renewed(node string) (time.Time, bool) {
	at, ok := t.at[node]
	return at, ok
}

// Times copies the table.
func (t *Table) Times() map[string]time.Time {
	at := make(map[string]time.Time, len(t.at))
	maps.Copy(at, t.at)
	return at
}

// Takeover says what a meta leader knows besides the table.
type Takeover struct {
	// Since is when it took over.
	Since time.Time
	// Restarting are nodes that have announced their restart.
	Restarting map[string]bool
	// Failed are nodes that gossip has given up. It is a hint: with it, a node that this leader has never heard of need not be waited for.
	Failed map[string]bool
	// LeaseTimeout is repair's.
	LeaseTimeout time.Duration
}

// Complete fills in, in times, the nodes that have not renewed with this leader yet: they are given time from when it took over, unless
// gossip has given up on them already. Nodes that restart count as renewed just now.
//
// When a zone is lost together with the leader, gossip gives its nodes up one by one. The first must not be lost for so much longer than
// the others that its pods are evicted before enough are lost to stop that: gossip is believed once nobody else is waited for, or when a
// node that lives would have been heard.
func (o Takeover) Complete(times map[string]time.Time, nodes []string, now time.Time) {
	heard := func(node string) bool { return times[node].After(o.Since) }
	believed := now.Sub(o.Since) > HeardWithin || now.Sub(o.Since) > JudgeInterval && !slices.ContainsFunc(nodes, func(node string) bool {
		return !o.Restarting[node] && !heard(node) && !o.Failed[node]
	})
	for _, node := range nodes {
		switch {
		case o.Restarting[node]:
			times[node] = now
		case heard(node):
		case o.Failed[node] && believed:
			times[node] = now.Add(-o.LeaseTimeout - JudgeInterval)
		default:
			times[node] = o.Since.Add(TakeoverGrace)
		}
	}
}

// Action is what a peer does about its own lease.
type Action int

const (
	// Nothing is to be done.
	Nothing Action = iota
	// Fence stops what must never run twice, and starts none of it.
	Fence
	// Unfence goes on, once it is known what is still this node's.
	Unfence
)

// Next says what a peer does whose last renewal that succeeded was begun so long ago. The lease counts from before the request: the
// leader cannot have noted it earlier.
func Next(age time.Duration, fenced bool) Action {
	switch late := age > fence.After; {
	case late && !fenced:
		return Fence
	case !late && fenced:
		return Unfence
	}
	return Nothing
}
