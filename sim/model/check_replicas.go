package model

import (
	"bytes"
	"cmp"
	"maps"
	"slices"
	"time"
)

// replicasCheck verifies the internals of shards. Model.onApply compares the effect of each entry across replicas; the remaining checks are here. A
// membership change never leaves fewer voters than both before and wanted, a promoted replica has the log, and at the end replicas with the same
// index are byte-identical.
type replicasCheck struct{}

// membershipChanged is called when the first replica has applied a membership change.
func (c *checks) membershipChanged(s *shard, r *replica, e *entry) {
	m := c.model
	before, now := s.voters, len(e.members.Voters)
	s.voters = now
	// A voter that has lost its disk does not count, and raft accepts no new replica from the same peer until the old one is removed.
	if e.removed != 0 && s.replica(e.removed) != nil && now < before && now < m.wantedVoters() {
		m.violate(checkerReplicas, "shard %d has %d voters after the removal of replica %d, %d before", s.number, now, e.removed, before)
	}
	for _, id := range sortedKeys(e.members.Voters) {
		if slices.Contains(s.voterIDs, id) {
			continue
		}
		if voter := s.replica(id); voter == nil || voter.applied+keepEntries < r.applied || voter.applied == 0 {
			m.violate(checkerReplicas, "shard %d gives replica %d a vote, which has not caught up", s.number, id)
		}
	}
	s.voterIDs = sortedKeys(e.members.Voters)
}

// wantedVoters returns how many voters a shard should have, given the eligible peers: those that have not left, are not leaving, and have not been
// down long enough to be replaced. The number is odd, because an even number tolerates no more failures than the odd number below it.
func (m *Model) wantedVoters() int {
	want, after := cmp.Or(m.cfg.Voters, 3), cmp.Or(m.cfg.ReplaceAfter, time.Minute)
	peers := 0
	for _, n := range m.nodes {
		if lost, is := m.checks.brake.lost[n.zone][n.name]; !n.left && !n.leaving && (!is || m.time().Sub(lost) < after) {
			peers++
		}
	}
	want = min(want, peers)
	return want - 1 + want%2
}

// finish compares whole states, byte for byte.
func (replicasCheck) finish(m *Model) {
	for _, s := range m.shards {
		type state struct {
			node *node
			data []byte
		}
		states := map[uint64]state{}
		for _, r := range s.replicas {
			if r.gone {
				continue
			}
			var data bytes.Buffer
			if err := r.state.View().WriteSnapshot(&data); err != nil {
				panic(err) // writes to a bytes.Buffer do not fail
			}
			first, known := states[r.applied]
			if known && !bytes.Equal(first.data, data.Bytes()) {
				m.violate(checkerReplicas, "shard %d: at entry %d the replicas on %s and %s differ", s.number, r.applied, first.node.name,
					r.node.name)
			}
			if !known {
				states[r.applied] = state{r.node, data.Bytes()}
			}
		}
		m.tracef("shard %d ends at %d with replicas at %v", s.number, s.index, slices.Sorted(maps.Keys(states)))
	}
}
