package model

import (
	"maps"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"shoal/consensus/shardmap"
	"shoal/consensus/store"
)

// recoverShards recovers every shard that has lost its quorum from the newest replica on the given nodes, as peer recover does. Entries that only the
// lost voters had are lost, which the administrator has accepted.
func (m *Model) recoverShards(nodes []*node) {
	for _, s := range m.shards {
		var best *replica
		for _, r := range s.replicas {
			if !r.gone && r.node.active() && slices.Contains(nodes, r.node) && (best == nil || r.newer(best.termAt(best.last()), best.last())) {
				best = r
			}
		}
		if best != nil && !s.quorumAlive() {
			best.recover()
		}
	}
}

// quorumAlive reports whether most voters of a shard are running.
func (s *shard) quorumAlive() bool {
	living := 0
	for _, id := range s.voterIDs {
		if r := s.replica(id); r != nil && r.node.active() {
			living++
		}
	}
	return living > len(s.voterIDs)/2
}

// recover makes the replica the only member of its shard, under a new ID. The other replicas are deleted before they start again.
func (r *replica) recover() {
	m, s := r.model, r.shard
	m.tracef("shard %d is recovered from the replica on %s at entry %d; %d entries are lost", s.number, r.node.name, r.applied, s.index-r.applied)
	for _, other := range s.replicas {
		if other != r {
			other.resign()
			other.gone = true
		}
	}
	r.resign()
	r.log = r.log[:r.applied-r.base]
	r.commit, r.synced = r.applied, r.applied
	r.id = max(s.assignment.Next, slices.Max(s.voterIDs)+1)
	r.members = shardmap.Members{Voters: map[uint64]string{r.id: r.node.name}}
	s.assignment = s.assignment.Recover(r.node.name, r.node.disk.identity, r.id)
	s.voters, s.voterIDs = 1, []uint64{r.id}
	s.rewind(r)
	r.role, r.term, r.vote, r.progress = leading, r.term+1, r.id, map[uint64]*progress{}
	first := &entry{}
	if s.number == 0 {
		first.tx = r.rewindVolumes()
	}
	r.propose(first, func(store.Result, error) {})
	m.checks.clients.forget(s)
	m.writeAssignment(s)
}

// rewind resets the shard's committed state to that of a replica.
func (s *shard) rewind(r *replica) {
	m := s.model
	s.digests = s.digests[:max(0, len(s.digests)-int(s.index-r.applied))]
	s.index = r.applied
	old := s.objects
	s.objects, s.sorted = maps.Clone(old), nil
	clear(s.objects)
	r.state.View().Ascend("", func(kv store.KV) bool {
		if isObject(kv.Key) {
			s.objects[kv.Key] = s.decode(kv.Key, kv.Value, kv.Mod)
		}
		return true
	})
	for _, key := range slices.Sorted(maps.Keys(old)) {
		before, _ := old[key].(*corev1.Pod)
		now, _ := s.objects[key].(*corev1.Pod)
		if before != nil && (now == nil || now.ResourceVersion != before.ResourceVersion) {
			m.checks.move(before, now)
		}
	}
	for _, key := range slices.Sorted(maps.Keys(s.objects)) {
		if now, ok := s.objects[key].(*corev1.Pod); ok && old[key] == nil {
			m.checks.move(nil, now)
		}
	}
	for _, n := range m.nodes {
		n.stale = true
	}
	for _, other := range m.shards {
		for _, leader := range other.replicas {
			if leader.turns != nil && s.number == 0 {
				leader.turns.markStale()
			}
		}
		if kv, ok := r.state.View().Get(shardmap.Key(other.number)); ok && s.number == 0 {
			other.assignedAt = kv.Mod
		}
	}
}

// writeAssignment stores an assignment that was decided without the meta shard, and retries until it is committed.
func (m *Model) writeAssignment(s *shard) {
	user := m.shards[0].leader
	again := func() { m.after(500*time.Millisecond, "assign", func() { m.writeAssignment(s) }) }
	if user == nil {
		again()
		return
	}
	m.assign(user, s, s.assignment, func(err error) {
		if err != nil {
			again()
		}
	})
}
