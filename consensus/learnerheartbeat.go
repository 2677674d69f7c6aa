package consensus

import (
	"context"
	"time"
)

// leaderlessAfter is how long a learner, a non-voting replica, may know no leader before the leader restarts its own replica.
const leaderlessAfter = 2 * time.Second

// learners is the state of a shard's learners, as seen by a leader that is the shard's only voter.
type learners struct {
	change uint64 // membership.Change
	// since is when a learner was first seen without a leader, or zero. heard is set once all learners have reported a leader.
	since time.Time
	heard bool
}

// wakeLearners makes sure that the learners of a shard with one voter receive heartbeats.
//
// When a shard shrinks to one voter, a ReadIndex may be waiting for the removed voter's confirmation. Raft keeps that read pending forever,
// and while any read is pending, heartbeats go to voters only (dragonboat, raft.go, broadcastHeartbeatMessageWithHint). A learner that is
// added later never learns of the leader and stays empty. Restarting the leader's replica drops the pending read, at the cost of one
// single-voter election.
func (g *groups) wakeLearners(ctx context.Context, r *replica, m membership) error {
	was := g.learners[r.shard]
	if len(m.Voters) != 1 || len(m.NonVoters) == 0 || (was.heard && was.change == m.Change) {
		return nil
	}
	if was.change != m.Change {
		was = learners{change: m.Change}
	}
	leaderless, answered := false, true
	for id, peer := range m.NonVoters {
		status, err := g.peers.status(ctx, peer, r.shard)
		if err != nil || !status.Local || status.ReplicaID != id {
			answered = false // down, or not started yet
			continue
		}
		leaderless = leaderless || status.Leader == ""
	}
	switch {
	case !leaderless:
		was.since, was.heard = time.Time{}, answered
	case was.since.IsZero():
		was.since = time.Now()
	case time.Since(was.since) > leaderlessAfter:
		g.cfg.Logger.Warn("a replica receives no heartbeats from its leader; restarting the leader's replica", "shard", r.shard, "replica", r.id)
		delete(g.learners, r.shard)
		return g.replicas.restart(r)
	}
	g.learners[r.shard] = was
	return nil
}
