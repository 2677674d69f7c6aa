package model

import (
	"slices"
	"time"
)

// network holds the active network faults. Without faults it is empty, and costs nothing.
type network struct {
	links []*link
}

// link is one active network fault.
type link struct {
	kind FaultKind
	a, b map[*node]bool // the targets, and the other side of Part and Block
	by   time.Duration
	rate float64
	down bool // for Flap: the link is currently cut
}

// affects reports whether the fault applies to messages from one node to another.
func (l *link) affects(from, to *node) bool {
	switch l.kind {
	case Cut:
		return l.a[from] != l.a[to]
	case Flap:
		return l.down && l.a[from] != l.a[to]
	case Part:
		return l.a[from] && l.b[to] || l.a[to] && l.b[from]
	case Block:
		return l.a[from] && l.b[to]
	case Deaf:
		return l.a[to] && !l.a[from]
	case Mute:
		return l.a[from] && !l.a[to]
	}
	return l.a[from] || l.a[to]
}

// dropsAll reports whether the fault drops every message.
func (l *link) dropsAll() bool {
	switch l.kind {
	case Cut, Flap, Part, Block, Deaf, Mute:
		return true
	}
	return false
}

// delays reports whether the fault delays data on a connection without breaking it.
func (l *link) delays() bool { return l.kind == Lose || l.kind == Delay || l.kind == Reorder }

// heal removes nodes from every network fault, and deletes the faults that have no target left.
func (net *network) heal(nodes []*node) {
	net.links = slices.DeleteFunc(net.links, func(l *link) bool {
		for _, n := range nodes {
			delete(l.a, n)
		}
		return len(l.a) == 0
	})
}

// affects reports whether any network fault applies to a node.
func (net *network) affects(n *node) bool {
	return slices.ContainsFunc(net.links, func(l *link) bool { return l.a[n] || l.b[n] })
}

// passes reports whether a message from one peer may arrive at another.
func (m *Model) passes(from, to *node) bool {
	if from == to {
		return true
	}
	for _, l := range m.network.links {
		if l.dropsAll() && l.affects(from, to) {
			return false
		}
	}
	return !m.lacksRelay(from, to)
}

// reaches reports whether two peers can talk: both run, and messages pass both ways.
func (m *Model) reaches(a, b *node) bool {
	if a == b {
		return a.active()
	}
	return a.active() && b.active() && m.passes(a, b) && m.passes(b, a)
}

// deadLoss is the loss rate at which a connection is effectively dead: hardly one of ten consecutive messages arrives.
const deadLoss = 0.8

// hears reports whether a peer would receive a heartbeat from another within an election timeout.
func (m *Model) hears(from, to *node) bool {
	if !from.active() || from.disk.stalled || !m.passes(from, to) {
		return false
	}
	for _, l := range m.network.links {
		if l.affects(from, to) && (l.kind == Lose && l.rate >= deadLoss || l.kind == Delay && l.by >= electionTimeout) {
			return false
		}
	}
	return true
}

// send delivers a message from one peer to another after a random latency. The message may be lost, duplicated or reordered. A frozen peer receives
// it after thawing.
func (m *Model) send(from, to *node, kind string, do func()) {
	if !m.passes(from, to) {
		return
	}
	delay, copies := m.oneWay(), 1
	for _, l := range m.network.links {
		if from == to || l.dropsAll() || !l.affects(from, to) {
			continue
		}
		switch l.kind {
		case Lose:
			if m.rng.Float64() < l.rate {
				return
			}
		case Delay:
			delay += l.by
		case Reorder:
			delay += m.between(0, l.by)
		case Duplicate:
			if m.rng.Float64() < l.rate {
				copies++
			}
		}
	}
	for range copies {
		to.do(delay, kind, do)
		delay += m.oneWay()
	}
}

// stream is an ordered connection between two peers. Messages arrive in order or not at all, and after a loss none arrives until the peers reconnect.
type stream struct {
	from, to *node
	last     time.Duration // when the last message arrives
	waiting  []func()      // messages in flight
}

// send reports whether the message was sent; false means that the connection is broken.
func (c *stream) send(m *Model, kind string, least time.Duration, do func()) bool {
	if !m.reaches(c.from, c.to) {
		return false
	}
	c.last = max(c.last, m.now+least+m.lag(c.from, c.to))
	c.waiting = append(c.waiting, do)
	// Each step delivers the oldest message, so the order holds even if the receiver speeds up and the steps overtake each other.
	c.to.do(c.last-m.now, kind, func() {
		next := c.waiting[0]
		c.waiting = c.waiting[1:]
		next()
	})
	return true
}

// lag draws the extra latency that faults add to a connection.
func (m *Model) lag(from, to *node) (delay time.Duration) {
	for _, l := range m.network.links {
		if from == to || l.dropsAll() || !l.affects(from, to) {
			continue
		}
		switch l.kind {
		case Lose: // the connection retransmits
			for tries := 0; m.rng.Float64() < l.rate && tries < 6; tries++ {
				delay += 200 * time.Millisecond << tries
			}
		case Delay:
			delay += l.by
		case Reorder:
			delay += m.between(0, l.by)
		}
	}
	return delay
}

// isolated reports whether no round trip to a machine is possible.
func (net *network) isolated(n *node) bool {
	return slices.ContainsFunc(net.links, func(l *link) bool {
		return l.a[n] && (l.kind == Cut || l.kind == Flap && l.down || l.kind == Deaf || l.kind == Mute)
	})
}
