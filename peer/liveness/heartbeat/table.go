package heartbeat

import (
	"sync"
	"time"

	"shoal/consensus/store"
	"shoal/peer/liveness/clock"
	"shoal/peer/liveness/lease"
)

// Table is lease.Table for many goroutines: handlers write it, and the loop that judges reads it. Every peer has one, since any may come to
// lead.
type Table struct {
	clock *clock.Clock

	mu      sync.Mutex
	renewed lease.Table
	// quarantined are the shards whose replica on a node is left stopped.
	quarantined map[string][]uint64
}

// NewTable returns an empty table of a peer with the given clock.
func NewTable(c *clock.Clock) *Table {
	return &Table{clock: c, quarantined: map[string][]uint64{}}
}

// Renew notes that a node has renewed its lease, how far its clock was ahead of this one then, and which replicas are left stopped there.
func (t *Table) Renew(node string, at time.Time, ahead time.Duration, quarantined []uint64) {
	now := t.clock.Moment()
	t.mu.Lock()
	defer t.mu.Unlock()
	t.renewed.Renew(node, at, ahead, now)
	t.quarantined[node] = quarantined
}

// RenewGuest notes that a guest has renewed its lease.
func (t *Table) RenewGuest(node string, at time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.renewed.RenewGuest(node, at)
	delete(t.quarantined, node) // it may have been a trusted peer
}

// Judge takes in which of so many nodes are lost; nil ends a leadership.
func (t *Table) Judge(lost map[string]bool, nodes int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.renewed.Judged(lost, nodes)
}

// Revoked reports whether a node's renewals do not count, because it was judged lost. Before the first judgement nobody's do.
func (t *Table) Revoked(node string) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.renewed.Revoked(node)
}

// Quarantined are the shards whose replica on a node is left stopped, as the node said last.
func (t *Table) Quarantined(node string) []uint64 {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.quarantined[node]
}

// Verdict is how far this peer's clock is ahead of the median of all clocks that the table has heard of.
func (t *Table) Verdict() lease.Verdict { return t.verdictAt(t.clock.Moment()) }

func (t *Table) verdictAt(now lease.Moment) lease.Verdict {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.renewed.Verdict(now)
}

// ClocksOff are the nodes whose clocks keep their peers from writing, with how far they are off the median.
func (t *Table) ClocksOff() map[string]error { return t.clocksOffAt(t.clock.Moment()) }

func (t *Table) clocksOffAt(now lease.Moment) map[string]error {
	t.mu.Lock()
	defer t.mu.Unlock()
	off := map[string]error{}
	for node, ahead := range t.renewed.Offsets(now) {
		if err := store.CheckOffset(ahead); err != nil {
			off[node] = err
		}
	}
	return off
}

// Times is when each node last renewed.
func (t *Table) Times() map[string]time.Time {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.renewed.Times()
}
