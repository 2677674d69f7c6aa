package model

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"shoal/runtime/capacity"
)

// reservationsCheck inspects the nodes' ledgers. A reservation for a pod that the store has not bound to the node must be released once the grant has
// expired.
type reservationsCheck struct {
	changes  *changes
	suspects map[*node]struct{}               // nodes that may have an idle reservation
	since    map[reservationKey]time.Duration // since when each reservation is idle
}

// reservationKey identifies a node's reservation for a pod.
type reservationKey struct {
	node string
	pod  types.UID
}

func newReservationsCheck(m *Model) reservationsCheck {
	return reservationsCheck{changes: m.trackChanges(), suspects: map[*node]struct{}{}, since: map[reservationKey]time.Duration{}}
}

// reservationsBound allows time for a deletion to reach the node.
const reservationsBound = capacity.GrantTTL + 3*time.Second

func (c *reservationsCheck) check(m *Model) {
	for n := range c.changes.nodes {
		c.suspects[n] = struct{}{}
	}
	clear(c.changes.nodes)
	before := c.since
	c.since = map[reservationKey]time.Duration{}
	for _, n := range slices.SortedFunc(maps.Keys(c.suspects), byIndex) {
		if !n.connected() || n.stale {
			delete(c.suspects, n) // the node is marked as changed when it returns
			continue
		}
		idle := c.idle(m, n)
		if len(idle) == 0 {
			delete(c.suspects, n)
		}
		for _, reservation := range idle {
			key := reservationKey{n.name, reservation.PodUID}
			at, already := before[key]
			if !already {
				at = m.now
			}
			at = max(at, n.reserved[reservation.PodUID]) // a repeated request restarts the timer
			c.since[key] = at
			if m.now-at > reservationsBound && m.now-at <= reservationsBound+checkEvery {
				m.violate(checkerReservations, "%s holds a reservation for %s/%s, which is not bound there, since %s", n.name, reservation.Namespace,
					reservation.Name, at)
			}
		}
	}
}

// idle returns a node's reservations for pods that the store has not bound to the node.
func (c *reservationsCheck) idle(m *Model, n *node) []capacity.Reservation {
	var idle []capacity.Reservation
	bound := m.checks.bound[n.name]
	n.ledger.Each(m.time(), func(reservation capacity.Reservation) {
		if bound.get(int(m.shardOf(reservation.Namespace).number), reservation.PodUID) == nil {
			idle = append(idle, reservation)
		}
	})
	slices.SortFunc(idle, func(a, b capacity.Reservation) int { return cmp.Compare(a.PodUID, b.PodUID) })
	return idle
}
