package model

import (
	"maps"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"shoal/peer/liveness/lease"
	"shoal/placement"
	"shoal/placement/shards"
)

// meta is what only the leader of the meta shard does, as in peer/leader/meta: it judges nodes by their leases, and keeps the shards. Gossip's
// hint is left out, since nothing may depend on it, except in a forecast.
type meta struct {
	model   *Model
	replica *replica
	node    *node
	view    *placement.View
	table   lease.Table
	judge   lease.Judge
	keeper  keeper
	judging bool
}

func newMeta(m *Model, r *replica) *meta {
	t := &meta{model: m, replica: r, node: r.node, view: placement.NewView()}
	t.judge = lease.NewJudge(r.node.monotonic(), m.repair)
	t.keeper = keeper{meta: t, absent: shards.Absences{}}
	objects := m.shards[0].objects
	for _, key := range slices.Sorted(maps.Keys(objects)) {
		t.learn(objects[key], objects[key], false)
	}
	t.node.do(lease.JudgeInterval, "judge", t.look)
	t.node.do(keepInterval, "keep shards", t.keeper.keep)
	t.node.do(balanceInterval, "balance", t.keeper.balance)
	t.keepVolumes()
	return t
}

func (t *meta) learn(before, now placement.Object, gone bool) {
	if gone {
		if _, ok := before.(*corev1.Node); ok {
			t.view.Delete(before)
		}
	} else if _, ok := now.(*corev1.Node); ok {
		t.view.Upsert(now)
	}
}

// leads reports whether this is still the leader, as far as it knows.
func (t *meta) leads() bool { return t.replica.meta == t && t.replica.leads }

// heard is when a node was last heard of.
func (t *meta) heard(n *node) time.Time {
	if at, ok := t.table.Renewed(n.name); ok && at.After(t.judge.Since) {
		return at
	}
	return t.judge.Since
}

// misled reports whether most of the clocks that the table has heard of lately are wrong, so that it takes the right ones for wrong.
func (t *meta) misled() bool {
	m := t.model
	if !m.clocksSet {
		return false
	}
	heard, wrong := 0, 0
	count := func(n *node) {
		if heard++; n.clock.isWrong(m.now) {
			wrong++
		}
	}
	for _, n := range m.nodes {
		if at, ok := t.table.Renewed(n.name); ok && t.node.monotonic().Sub(at) <= clockMemory {
			count(n)
		}
	}
	if heard == 1 { // then the table's own has a say
		count(t.node)
	}
	return 2*wrong > heard
}

// look judges the nodes by their leases.
func (t *meta) look() {
	if !t.leads() {
		return
	}
	t.node.do(lease.JudgeInterval, "judge", t.look)
	if t.judging || !t.replica.confirmed() {
		return
	}
	timeout := map[string]bool{}
	for _, n := range t.model.nodes {
		timeout[n.name] = n.timeout > t.model.now
	}
	judged := t.judge.Look(t.view, t.table.Times(), timeout, t.failed(), t.node.monotonic(), t.node.wall())
	t.table.Judged(judged.Lost, judged.Nodes)
	t.judging = len(judged.Changes) > 0
	t.write(judged.Changes)
}

// gossipHints is when gossip has given up a machine that went off, at the latest of what was measured.
const gossipHints = 1800 * time.Millisecond

// failed is gossip's hint.
func (t *meta) failed() map[string]bool {
	m := t.model
	if m.live == nil {
		return nil
	}
	failed := map[string]bool{}
	for _, n := range m.nodes {
		failed[n.name] = !n.up && m.now-n.offSince >= gossipHints
	}
	return failed
}

// write writes judgements one after the other.
func (t *meta) write(changes []placement.Change) {
	m := t.model
	if len(changes) == 0 {
		t.judging = false
		return
	}
	change := changes[0]
	m.propose(t.node, m.shards[0], []placement.Change{change}, func(err error) {
		node := change.Object.(*corev1.Node)
		switch {
		case err != nil:
			m.note("judging %s failed: %s", node.Name, err)
		case change.Verb == placement.UpdateStatus:
			if readiness(node) == corev1.ConditionUnknown {
				m.outcome.Lost++
			}
			m.note("%s is judged Ready=%s", node.Name, placement.NodeCondition(node, corev1.NodeReady).Status)
		}
		t.write(changes[1:])
	})
}
