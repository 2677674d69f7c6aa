package fleet

import (
	"context"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"shoal/consensus/store"
	"shoal/internal/sleep"
	"shoal/placement"
)

// checkVerdicts checks that only the nodes of the given machines were marked lost between two samples.
func (r *run) checkVerdicts(step Step, before, after storeSample, may []*Machine) {
	since := map[string]time.Time{}
	for _, node := range before.nodes {
		since[node.Name] = readySince(&node)
	}
	for _, node := range after.nodes {
		changed := !readySince(&node).Equal(since[node.Name])
		if changed && !slices.ContainsFunc(may, func(m *Machine) bool { return m.Name == node.Name }) {
			r.violate("verdicts", "%s was marked lost during the %s", node.Name, step)
		}
	}
}

// readySince returns when a node's readiness last changed.
func readySince(node *corev1.Node) time.Time {
	if ready := placement.NodeCondition(node, corev1.NodeReady); ready != nil {
		return ready.LastTransitionTime.Time
	}
	return time.Time{}
}

// checkRecovery checks that every shard soon accepts writes through every peer. Call it when a step's fault has just ended.
func (r *run) checkRecovery(ctx context.Context, step Step) {
	begun := time.Now()
	for _, m := range r.fleet.trusted() {
		inside, serves := r.fleet.Inside(m)
		if !serves {
			r.violate("recovery", "%s does not serve after the %s", m.Name, step)
			return
		}
		for _, shard := range inside.Store.Shards() {
			for ctx.Err() == nil && time.Since(begun) < r.plan.Settle {
				attempt, cancel := context.WithTimeout(ctx, 250*time.Millisecond)
				_, err := inside.Store.Propose(attempt, shard, store.Transaction{})
				cancel()
				if err == nil || sleep.For(ctx, 50*time.Millisecond) != nil {
					break
				}
			}
		}
	}
	took := time.Since(begun)
	r.note("writes resume after %.1f s", took.Seconds())
	if took > step.WritesWithin && ctx.Err() == nil {
		r.violate("recovery", "writes resumed %.1f s after the %s", took.Seconds(), step)
	}
}
