package consensus

import (
	"context"
	"slices"
	"time"

	"github.com/lni/dragonboat/v4"
	"github.com/lni/dragonboat/v4/raftio"

	"shoal/consensus/shardmap"
)

// membership is a raft group's membership.
type membership struct {
	// Change is the log index of the last membership change. The next change must name it, so that two leaders cannot both change the same
	// membership.
	Change    uint64
	Voters    map[uint64]string
	NonVoters map[uint64]string
	Removed   []uint64
}

func (m membership) removed(replica uint64) bool { return slices.Contains(m.Removed, replica) }

// group converts the membership for package shardmap, which does not need Change.
func (m membership) group() shardmap.Members {
	return shardmap.Members{Voters: m.Voters, NonVoters: m.NonVoters, Removed: m.Removed}
}

func (m membership) members() []Member {
	var all []Member
	for id, peer := range m.Voters {
		all = append(all, Member{Peer: peer, ReplicaID: id, Voter: true})
	}
	for id, peer := range m.NonVoters {
		all = append(all, Member{Peer: peer, ReplicaID: id})
	}
	slices.SortFunc(all, func(a, b Member) int { return int(a.ReplicaID) - int(b.ReplicaID) })
	return all
}

// voters maps the group's voting replicas to their peers, as they were last read.
func (r *replica) voters() map[uint64]string {
	if m := r.members.Load(); m != nil {
		return m.Voters
	}
	return nil
}

// readMembers reads the membership from raft, linearizably, and caches it.
func (r *replica) readMembers(ctx context.Context) (membership, error) {
	ctx, cancel := context.WithTimeout(ctx, readAttempt)
	defer cancel()
	defer context.AfterFunc(r.raft.life.ctx, cancel)()
	m, err := inRaft(r.raft, func() (*dragonboat.Membership, error) { return r.raft.nh.SyncGetShardMembership(ctx, r.shard) })
	if err != nil {
		return membership{}, err
	}
	out := membership{Change: m.ConfigChangeID, Voters: m.Nodes, NonVoters: m.NonVotings}
	for id := range m.Removed {
		out.Removed = append(out.Removed, id)
	}
	slices.Sort(out.Removed)
	r.members.Store(&out)
	r.progress.prune(out)
	return out, nil
}

// followMembers keeps the cached membership current. Raft only signals that the membership has changed, so each signal triggers a read.
func (r *replica) followMembers(ctx context.Context) {
	for {
		pause := time.Hour
		if _, err := r.readMembers(ctx); err != nil {
			pause = readAttempt
		}
		select {
		case <-ctx.Done():
			return
		case <-r.regrouped:
		case <-time.After(pause):
		}
	}
}

// membershipEvents receives dragonboat's system events, and ignores all but membership changes.
type membershipEvents struct{ replicas *replicas }

func (e membershipEvents) MembershipChanged(info raftio.NodeInfo) {
	if r, ok := e.replicas.get(info.ShardID); ok {
		select {
		case r.regrouped <- struct{}{}:
		default:
		}
	}
	e.replicas.raft.changed.broadcast()
}

func (membershipEvents) NodeHostShuttingDown()                       {}
func (membershipEvents) NodeUnloaded(raftio.NodeInfo)                {}
func (membershipEvents) NodeDeleted(raftio.NodeInfo)                 {}
func (membershipEvents) NodeReady(raftio.NodeInfo)                   {}
func (membershipEvents) ConnectionEstablished(raftio.ConnectionInfo) {}
func (membershipEvents) ConnectionFailed(raftio.ConnectionInfo)      {}
func (membershipEvents) SendSnapshotStarted(raftio.SnapshotInfo)     {}
func (membershipEvents) SendSnapshotCompleted(raftio.SnapshotInfo)   {}
func (membershipEvents) SendSnapshotAborted(raftio.SnapshotInfo)     {}
func (membershipEvents) SnapshotReceived(raftio.SnapshotInfo)        {}
func (membershipEvents) SnapshotRecovered(raftio.SnapshotInfo)       {}
func (membershipEvents) SnapshotCreated(raftio.SnapshotInfo)         {}
func (membershipEvents) SnapshotCompacted(raftio.SnapshotInfo)       {}
func (membershipEvents) LogCompacted(raftio.EntryInfo)               {}
func (membershipEvents) LogDBCompacted(raftio.EntryInfo)             {}
