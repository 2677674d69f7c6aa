package model

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"

	"shoal/consensus/shardmap"
	"shoal/consensus/store"
	"shoal/placement"
)

// committed passes a transaction to the checkers and to everything that watches the shard. r is the first replica that applied it.
func (m *Model) committed(r *replica, e *entry, changes []placement.Change, events []store.Event) {
	s := r.shard
	before := make([]placement.Object, len(changes))
	for i, c := range changes {
		before[i] = s.objects[keyOf(c.Object)]
	}
	for _, event := range events {
		if strings.HasPrefix(event.Key, shardmap.Prefix) {
			m.assigned(event)
		} else if strings.HasPrefix(event.Key, volumeKeys) {
			m.recorded(r.node, event)
		}
	}
	all := s.applyEvents(events)
	m.checks.committed(s, e, changes, before)
	m.observe(s, changes, before)
	m.publish(r, all)
}

// publish delivers a shard's committed changes. The shard's own leader sees them at once, which production ensures with datashard.Leader.await.
// Other leaders and the affected nodes see them after a short delay.
func (m *Model) publish(r *replica, events []written) {
	s := r.shard
	touched := map[*node]bool{}
	for _, event := range events {
		before, now := event.before, event.now
		m.tracef("shard %d %s %s", s.number, verb(event), event.Key)
		m.notifyLeaders(r, before, now, event.Delete)
		for _, version := range []placement.Object{before, now} {
			switch o := version.(type) {
			case *corev1.Pod:
				m.touch(touched, o.Spec.NodeName)
			case *corev1.Node:
				m.touch(touched, o.Name)
			}
		}
		if slice, ok := cmp.Or(now, before).(*discoveryv1.EndpointSlice); ok {
			namespace := slice.Namespace
			if event.Delete {
				slice = nil
			}
			m.after(m.between(time.Millisecond, 20*time.Millisecond), "rules", func() { m.setRules(event.Key, namespace, slice) })
		}
	}
	for _, n := range slices.SortedFunc(maps.Keys(touched), byIndex) {
		m.notifyNode(n, r)
	}
}

// notifyLeaders delivers a change to the leader of its shard, and a change of the meta shard to all leaders.
func (m *Model) notifyLeaders(r *replica, before, now placement.Object, gone bool) {
	if r.turns != nil {
		r.turns.learn(before, now, gone)
	}
	if r.shard.number != 0 {
		return
	}
	for _, other := range m.shards {
		for _, leader := range other.replicas {
			if leader.turns != nil {
				m.notifyLeader(leader.turns, r.node, before, now, gone)
			}
		}
	}
	if r.meta != nil {
		r.meta.learn(before, now, gone)
	}
}

func verb(event written) string {
	switch {
	case event.Delete:
		return "deletes"
	case event.PrevMod == 0:
		return "creates"
	}
	return "writes"
}

func (m *Model) touch(touched map[*node]bool, name string) {
	if n := m.byName[name]; n != nil {
		touched[n] = true
	}
}

// setRules updates the VIP rules of every connected node. Nodes that are cut off keep their old rules, which no checker reads.
func (m *Model) setRules(key, namespace string, slice *discoveryv1.EndpointSlice) {
	if slice == nil {
		delete(m.vip, key)
		delete(m.vipIn[namespace], key)
	} else if have := m.vip[key]; have == nil || revision(have) < revision(slice) {
		m.vip[key] = slice
		if m.vipIn[namespace] == nil {
			m.vipIn[namespace] = map[string]*discoveryv1.EndpointSlice{}
		}
		m.vipIn[namespace][key] = slice
	}
	m.changedRules(namespace)
}

func revision(o placement.Object) store.Revision {
	at, err := store.ParseRevision(o.GetResourceVersion())
	if err != nil {
		panic(err)
	}
	return at
}

// notifyLeader delivers a change of the meta shard to the leader of a data shard. An unreachable leader later reads everything again.
func (m *Model) notifyLeader(turns *leader, from *node, before, now placement.Object, gone bool) {
	turns.feed.from, turns.feed.to = from, turns.node // a new source continues where the previous one stopped
	state := turns.state
	if turns.stale {
		return
	}
	if !turns.feed.send(m, "feed", feedDelay, func() {
		if turns.leads() && turns.state == state {
			turns.learn(before, now, gone)
		}
	}) {
		turns.markStale()
	}
}

// feedDelay is how long a committed change takes to reach another peer's view.
const feedDelay = 3 * time.Millisecond

// notifyNode makes a node sync with a shard. An unreachable node syncs when it returns.
func (m *Model) notifyNode(n *node, r *replica) {
	if !m.reaches(r.node, n) {
		n.stale = true
		return
	}
	n.do(m.between(time.Millisecond, 10*time.Millisecond), "tell", func() { n.syncShard(r.shard) })
}
