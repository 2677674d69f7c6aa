package model

import (
	"cmp"
	"iter"
	"slices"
	"time"

	discoveryv1 "k8s.io/api/discovery/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/utils/ptr"
)

// vipCheck inspects the Service rules of the connected nodes: every endpoint runs, or stopped only recently.
type vipCheck struct {
	changes *changes
	dead    map[string][]deadEndpoint // by namespace: the dead endpoints in its rules
	gone    map[string]outage
}

// deadEndpoint is an unreachable endpoint in a Service rule.
type deadEndpoint struct {
	key      string // of the slice
	slice    *discoveryv1.EndpointSlice
	endpoint int
}

func newVIPCheck(m *Model) vipCheck {
	return vipCheck{changes: m.trackChanges(), dead: map[string][]deadEndpoint{}}
}

// outage records since when an endpoint has been unreachable under the same leaders.
type outage struct {
	since time.Duration
	terms [2]uint64 // of the meta shard and of the Service's shard
}

// vipBound is two seconds for the lease, three for a new meta leader, and time to detect, plan, commit and deliver. The timer restarts with each new
// leader, while an involved shard lacks a leader or a healthy quorum, and while the node is in its restart grace period.
const vipBound = 7 * time.Second

func (c *vipCheck) check(m *Model) {
	for _, namespace := range c.changes.takeNamespaces() {
		if dead := m.deadEndpoints(namespace); len(dead) > 0 {
			c.dead[namespace] = dead
		} else {
			delete(c.dead, namespace)
		}
	}
	all := slices.SortedFunc(flatten(c.dead), func(a, b deadEndpoint) int {
		return cmp.Or(cmp.Compare(a.key, b.key), cmp.Compare(a.endpoint, b.endpoint))
	})
	before := c.gone
	c.gone = map[string]outage{}
	for _, end := range all {
		slice, endpoint := end.slice, &end.slice.Endpoints[end.endpoint]
		s := m.shardOf(slice.Namespace)
		if n := m.byName[ptr.Deref(endpoint.NodeName, "")]; !m.shards[0].healthy() || !s.healthy() || n != nil && n.graceUntil > m.now {
			continue
		}
		terms := [2]uint64{m.shards[0].term, s.term}
		name := slice.Namespace + "/" + slice.Name + " " + endpoint.TargetRef.Name
		was, already := before[name]
		if !already || was.terms != terms {
			was = outage{since: m.now, terms: terms}
		}
		c.gone[name] = was
		if m.now-was.since > vipBound && m.now-was.since <= vipBound+checkEvery {
			m.violate(checkerVIP, "%s leads to %s on %s, which answers no more since %s", slice.Name, endpoint.TargetRef.Name, ptr.Deref(endpoint.NodeName, ""), was.since)
		}
	}
}

// healthy reports whether a shard can commit without delay: it has a leader, and most of its voters have healthy machines and connections. A leader
// that still waits for a retransmission is not healthy. On a lossy connection TCP backs off, and keeps waiting for a while after the connection has
// recovered.
func (s *shard) healthy() bool {
	if s.leads == nil || s.leads.node.degraded() || s.leads.turns != nil && s.leads.turns.feed.last > s.model.now+checkEvery {
		return false
	}
	healthy := 0
	for _, id := range s.voterIDs {
		if r := s.replica(id); r != nil && r.node.active() && !r.node.degraded() {
			healthy++
		}
	}
	return healthy > len(s.voterIDs)/2
}

// degraded reports whether a machine is slow, or has a disk or network fault.
func (n *node) degraded() bool {
	return n.slow > 1 || n.disk.slower > 0 || n.disk.full || n.disk.stalled || n.model.network.affects(n)
}

func flatten[K comparable, V any](m map[K][]V) iter.Seq[V] {
	return func(yield func(V) bool) {
		for _, list := range m {
			for _, v := range list {
				if !yield(v) {
					return
				}
			}
		}
	}
}

// deadEndpoints returns the unreachable endpoints in a namespace's rules.
func (m *Model) deadEndpoints(namespace string) []deadEndpoint {
	var dead []deadEndpoint
	for key, slice := range m.vipIn[namespace] {
		for i := range slice.Endpoints {
			endpoint := &slice.Endpoints[i]
			lastResort := !ptr.Deref(endpoint.Conditions.Serving, true) // a Service keeps its last endpoints, reachable or not
			if ptr.Deref(endpoint.Conditions.Ready, true) && !lastResort &&
				!m.podReachable(ptr.Deref(endpoint.NodeName, ""), endpoint.TargetRef.UID) {
				dead = append(dead, deadEndpoint{key, slice, i})
			}
		}
	}
	return dead
}

// podReachable reports whether a pod runs on a machine that packets can reach.
func (m *Model) podReachable(name string, uid types.UID) bool {
	n := m.byName[name]
	if n == nil || !n.up || n.paused || n.model.network.isolated(n) {
		return false
	}
	c := n.pods[uid]
	return c != nil && c.running
}
