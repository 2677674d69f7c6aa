package consensus

import (
	"context"
	"fmt"
	"sync"
	"time"

	"shoal/consensus/bugs"
	"shoal/consensus/manifest"
	"shoal/consensus/shardmap"
)

// A group that matches its assignment is checked after each change, and every calmEvery in case a change was missed; each check costs a
// quorum read. While a learner has not confirmed that it knows its leader, the group is checked every settledEvery.
const (
	stepEvery    = 100 * time.Millisecond
	settledEvery = 2 * time.Second
	calmEvery    = 10 * time.Second
	stepTimeout  = 5 * time.Second
)

// groups changes the membership and the leadership of the raft groups that this host leads.
type groups struct {
	cfg         Config
	changed     *signal
	dir         *manifest.Dir
	replicas    *replicas
	routes      *routes
	peers       *peers
	assignments *assignments
	// learners is used only by the goroutine of regroup.
	learners map[uint64]learners
}

// regroup moves each group towards its assignment, one membership change at a time, until ctx is done.
func (g *groups) regroup(ctx context.Context) {
	for ctx.Err() == nil {
		changed := g.changed.wait()
		pause := calmEvery
		for _, r := range g.replicas.all() {
			if !r.leads() {
				continue
			}
			bounded, cancel := context.WithTimeout(ctx, stepTimeout)
			acted, err := g.step(bounded, r)
			cancel()
			if err != nil && ctx.Err() == nil {
				g.cfg.Logger.Debug("membership change", "shard", r.shard, "error", err)
			}
			if l, watched := g.learners[r.shard]; watched && !l.heard {
				pause = min(pause, settledEvery)
			}
			if acted || err != nil {
				pause = stepEvery
			}
		}
		select {
		case <-ctx.Done():
		case <-changed:
		case <-time.After(pause):
		}
	}
}

// step makes a group's next membership change, if there is one. acted reports that the group did not match its assignment.
func (g *groups) step(ctx context.Context, r *replica) (acted bool, err error) {
	known, found := g.routes.assignment(r.shard)
	if !found || g.dir.Recovering(r.shard) {
		return false, nil
	}
	m, err := r.readMembers(ctx)
	if err != nil {
		return false, err
	}
	// A learner that gets no heartbeats never catches up, so a pending change may depend on this call.
	if err := g.wakeLearners(ctx, r, m); err != nil || known.SettledIn(m.group()) {
		return false, err
	}
	// The cached assignment is good enough to detect work, but not to act on: a removal cannot be undone.
	a, found, err := g.assignments.read(ctx, r.shard)
	if err != nil || !found {
		return true, err
	}
	if bugs.On(bugs.RemoveFirst) {
		for id, peer := range m.Voters {
			if want, assigned := a.Of(peer); id != r.id && (!assigned || want.ID != id) {
				return true, g.take(ctx, r, shardmap.Step{Kind: shardmap.Remove, Replica: id, Peer: peer}, m)
			}
		}
	}
	step := shardmap.Next(a.Assignment, m.group(), r.id,
		func(id uint64) bool { return g.caughtUp(ctx, r, id, m.NonVoters[id]) })
	if step.Kind == shardmap.Renew {
		return true, g.assignments.write(ctx, a, a.Renew(step.Replica))
	}
	return true, g.take(ctx, r, step, m)
}

// caughtUp asks a learner's peer whether the learner has applied this leader's current revision.
func (g *groups) caughtUp(ctx context.Context, r *replica, id uint64, peer string) bool {
	machine := r.machine.Load()
	if machine == nil {
		return false
	}
	target := machine.View().Revision()
	status, err := g.peers.status(ctx, peer, r.shard)
	return err == nil && target > 0 && status.Local && status.ReplicaID == id && status.Revision >= target
}

// checkRemoval refuses to remove a voter unless a majority of the remaining voters responds. Raft would commit the removal with the vote of the
// removed replica, and then have no quorum. The assignment is no guarantee: a voter may have failed since it was written.
func (g *groups) checkRemoval(ctx context.Context, r *replica, removed uint64, m membership) error {
	if _, votes := m.Voters[removed]; !votes {
		return nil
	}
	ctx, cancel := context.WithCancel(ctx)
	var asking sync.WaitGroup
	defer asking.Wait()
	defer cancel()
	remaining := len(m.Voters) - 1
	responses := make(chan bool, remaining)
	for id, peer := range m.Voters {
		switch id {
		case removed:
		case r.id:
			responses <- true
		default:
			asking.Go(func() {
				status, err := g.peers.status(ctx, peer, r.shard)
				responses <- err == nil && status.Local && status.ReplicaID == id
			})
		}
	}
	up := 0
	for range remaining {
		if <-responses {
			up++
		}
		if 2*up > remaining {
			return nil
		}
	}
	return fmt.Errorf("only %d of the %d remaining voters respond", up, remaining)
}

func (g *groups) take(ctx context.Context, r *replica, step shardmap.Step, m membership) error {
	var err error
	switch nh := r.raft.nh; step.Kind {
	case shardmap.AddNonVoter:
		err = nh.SyncRequestAddNonVoting(ctx, r.shard, step.Replica, step.Peer, m.Change)
	case shardmap.Promote:
		err = nh.SyncRequestAddReplica(ctx, r.shard, step.Replica, step.Peer, m.Change)
	case shardmap.Remove:
		if err = g.checkRemoval(ctx, r, step.Replica, m); err == nil {
			err = nh.SyncRequestDeleteReplica(ctx, r.shard, step.Replica, m.Change)
		}
	case shardmap.TransferAway:
		// shardmap.Next chose the target without knowing which peers are alive.
		to := step.Replica
		if status, err := g.peers.status(ctx, step.Peer, r.shard); err != nil || status.ReplicaID != to || !g.keepsUp(ctx, r, to) {
			other, found := g.successor(ctx, r)
			if !found {
				return fmt.Errorf("%v replica %d on peer %s: it is unreachable, and no other replica can lead", step.Kind, to, step.Peer)
			}
			to = other
		}
		err = nh.RequestLeaderTransfer(r.shard, to)
	default:
		return nil
	}
	if err != nil {
		return fmt.Errorf("%v replica %d on peer %s: %w", step.Kind, step.Replica, step.Peer, err)
	}
	g.cfg.Logger.Info("membership changed", "shard", r.shard, "step", step.Kind.String(),
		"replica", step.Replica, "peer", step.Peer)
	return nil
}
