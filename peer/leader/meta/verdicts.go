package meta

import (
	"context"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"shoal/consensus"
	"shoal/consensus/store"
	"shoal/internal/rules/deadlines"
	"shoal/internal/rules/guest"
	"shoal/mesh/membership"
	"shoal/peer/state/feed"
	"shoal/placement"
)

// judgeNodes turns leases into node conditions and taints.
func (l *Leader) judgeNodes(ctx context.Context, now time.Time) {
	restarting, err := l.Records.Restarting(ctx)
	if err != nil {
		return // the meta shard has just lost its leader, so this loop is about to stop
	}
	judged := l.judge.Look(l.view, l.Leases.Times(), restarting, l.failed(), now, now)
	l.Leases.Judge(l.Authority, judged.Lost, judged.Nodes)
	l.await(ctx, l.write(ctx, judged.Changes, now))
}

const (
	// nodeBatch is how many nodes one transaction changes. When a site is lost, hundreds change at once.
	nodeBatch = 32
	// commitTimeout bounds the retries of one transaction, which would otherwise reach a successor long after the verdict.
	commitTimeout = 3 * time.Second
)

// write commits the changes that were decided at a point in time, and returns the last revision. A batch that fails is retried node by node, so that
// one node cannot hold up the others. Changes that remain after deadlines.Authority are dropped and decided again, because those nodes may have
// returned.
func (l *Leader) write(ctx context.Context, changes []placement.Change, decided time.Time) (last store.Revision) {
	batches := slices.Collect(slices.Chunk(byNode(changes), nodeBatch))
	for len(batches) > 0 && time.Since(decided) < deadlines.Authority {
		batch := batches[0]
		batches = batches[1:]
		revision, err := l.commit(ctx, slices.Concat(batch...))
		last = max(last, revision)
		switch {
		case err == nil || ctx.Err() != nil:
		case len(batch) > 1:
			batches = slices.AppendSeq(batches, slices.Chunk(batch, 1))
		case !placement.Overtaken(err):
			l.Log.Warn("a node's condition could not be written", "node", batch[0][0].Object.GetName(), "error", err)
		}
	}
	return last
}

// byNode groups consecutive changes of one node. They must commit together, because only the first is conditional on the node's version.
func byNode(changes []placement.Change) (nodes [][]placement.Change) {
	for i, change := range changes {
		if i == 0 || changes[i-1].Object.GetName() != change.Object.GetName() {
			nodes = append(nodes, nil)
		}
		nodes[len(nodes)-1] = append(nodes[len(nodes)-1], change)
	}
	return nodes
}

func (l *Leader) commit(ctx context.Context, changes []placement.Change) (store.Revision, error) {
	ctx, cancel := context.WithTimeout(ctx, commitTimeout)
	defer cancel()
	revision, err := l.API.Commit(ctx, changes)
	if err != nil {
		return 0, err
	}
	for _, ofNode := range byNode(changes) {
		l.announce(ofNode[0].Object.(*corev1.Node))
	}
	return revision, nil
}

// await waits until the view's feed has reached a revision, for at most a second. An older view would lead to the same changes again.
func (l *Leader) await(ctx context.Context, revision store.Revision) {
	deadline := time.Now().Add(time.Second)
	for l.queue.Reached(consensus.MetaShard, feed.Nodes) < revision && time.Now().Before(deadline) {
		select {
		case <-ctx.Done():
			return
		case <-l.queue.Woken():
		case <-time.After(10 * time.Millisecond):
		}
	}
}

// failed returns the nodes whose peers have failed in gossip. A host that has joined again leaves its former member behind, so a live member of the
// same name overrides it. Guests do not gossip, but a guest that was a full peer has left such a member too.
func (l *Leader) failed() map[string]bool {
	if l.AfterOutage {
		return nil
	}
	failed, members := map[string]bool{}, l.Members.Members()
	for _, member := range members {
		if node, known := l.view.Node(member.Name); member.Status != membership.Alive && (!known || !guest.Is(node.Object)) {
			failed[member.Name] = true
		}
	}
	for _, member := range members {
		if member.Status == membership.Alive {
			delete(failed, member.Name)
		}
	}
	return failed
}
