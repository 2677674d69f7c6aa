package consensus

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"

	"github.com/lni/dragonboat/v4/raftio"
	"github.com/lni/dragonboat/v4/raftpb"

	"shoal/consensus/logstore"
	"shoal/consensus/manifest"
)

// A disk that was rolled back to a snapshot is consistent, but has forgotten votes and entries. Only the other peers can tell. So a host begins
// each raft connection with receipts: what the receiver's replicas have acknowledged to it. The receiver checks them before raft sees any message
// of that connection, and so neither grants nor gets a vote from a peer that knows better.
//
// A receipt is a raftpb.Pong without a term. dragonboat neither sends nor handles that type.
const receiptType = raftpb.Pong

// The flags in the Hint of a receipt.
const (
	receiptVoted = 1 << iota // logstore.Position.Voted
	receiptVoter             // the replica is one of several voters
)

// rollback holds the replicas that were found to be rolled back. Raft gets no more messages for them.
type rollback struct {
	mu    sync.Mutex
	muted map[raftio.NodeInfo]bool
	// pending are the findings that the data directory does not record yet.
	pending []rollbackFinding
}

type rollbackFinding struct {
	replica raftio.NodeInfo
	// all condemns the host's other replicas too: the only peers that know what those have forgotten may be down.
	all bool
	why string
}

// receipts returns the first messages of a connection to a peer. A group's only voter gets none: no other replica could replace it.
func (s *replicas) receipts(peer string) (receipts []raftpb.Message) {
	for _, r := range s.all() {
		voters := r.voters()
		for id, remote := range r.progress.all() {
			_, votes := voters[id]
			if remote.peer != peer || len(voters) == 0 || votes && len(voters) == 1 {
				continue
			}
			m := raftpb.Message{Type: receiptType, ShardID: r.shard, From: r.id, To: id, LogTerm: remote.durable.Term, LogIndex: remote.durable.Last}
			if remote.durable.Voted {
				m.Hint |= receiptVoted
			}
			if votes {
				m.Hint |= receiptVoter
			}
			receipts = append(receipts, m)
		}
	}
	return receipts
}

// incoming tracks the senders' progress, looks for signs of a rollback, and returns the messages that raft may see.
func (s *replicas) incoming(b raftpb.MessageBatch) raftpb.MessageBatch {
	for i := range b.Requests {
		m := &b.Requests[i]
		switch m.Type {
		case receiptType:
			acknowledged := logstore.Position{Term: m.LogTerm, Voted: m.Hint&receiptVoted != 0, Last: m.LogIndex}
			if has := s.logs.Position(m.ShardID, m.To); has.Term > 0 && !has.Covers(acknowledged) {
				s.condemn(m, has, acknowledged)
			}
			continue
		case raftpb.Heartbeat: // a leader commits only what this replica has acknowledged, and raft would panic
			if has := s.logs.Position(m.ShardID, m.To); has.Last < m.Commit {
				s.condemn(m, has, logstore.Position{Term: m.Term, Last: m.Commit})
			}
		}
		if r, here := s.get(m.ShardID); here {
			r.progress.observe(b.SourceAddress, m)
		}
	}
	s.rollback.mu.Lock()
	defer s.rollback.mu.Unlock()
	b.Requests = slices.DeleteFunc(b.Requests, func(m raftpb.Message) bool {
		return m.Type == receiptType || s.rollback.muted[raftio.NodeInfo{ShardID: m.ShardID, ReplicaID: m.To}]
	})
	return b
}

// condemn mutes the receiver of a message at once, and leaves the rest to the reconciler.
func (s *replicas) condemn(m *raftpb.Message, has, acknowledged logstore.Position) {
	if d, found := s.dir.Replica(m.ShardID, m.To); !found || d.Removing || d.Quarantine != "" || s.logs.Check(m.ShardID, m.To) != nil {
		return // a deleted or damaged log says nothing about the disk's age
	}
	finding := rollbackFinding{
		replica: raftio.NodeInfo{ShardID: m.ShardID, ReplicaID: m.To},
		all:     m.Type == receiptType && m.Hint&receiptVoter != 0,
		why: fmt.Sprintf("the disk was rolled back to a snapshot, or lost synced writes: shard %d is at term %d, index %d, and had reached term %d, "+
			"index %d", m.ShardID, has.Term, has.Last, acknowledged.Term, acknowledged.Last),
	}
	muted := map[raftio.NodeInfo]bool{finding.replica: true}
	if finding.all {
		for _, d := range s.dir.Replicas() {
			muted[raftio.NodeInfo{ShardID: d.Shard, ReplicaID: d.Replica}] = true
		}
	}
	s.rollback.mu.Lock()
	defer s.rollback.mu.Unlock()
	maps.Copy(muted, s.rollback.muted)
	if len(muted) > len(s.rollback.muted) {
		s.rollback.muted = muted
		s.rollback.pending = append(s.rollback.pending, finding)
		s.raft.changed.broadcast()
	}
}

// quarantineRolledBack records the pending findings, and stops their replicas. Only the reconciler calls it, so no replica starts meanwhile.
func (s *replicas) quarantineRolledBack() {
	s.rollback.mu.Lock()
	pending := s.rollback.pending
	s.rollback.mu.Unlock()
	for _, finding := range pending {
		s.raft.cfg.Logger.Warn("outdated replicas are quarantined, and rebuilt from the other peers", "why", finding.why)
		var err error
		if finding.all {
			err = s.dir.QuarantineAll(finding.why)
		} else if err = s.dir.SetRolledBack(true); err == nil {
			err = s.quarantine(finding.replica.ShardID, finding.replica.ReplicaID, finding.why)
		}
		for _, d := range s.dir.Replicas() {
			if d.Quarantine != "" {
				err = errors.Join(err, s.stop(d.Shard, d.Replica))
			}
		}
		if err != nil {
			s.raft.cfg.Logger.Error("could not quarantine outdated replicas", "error", err)
			return
		}
		s.rollback.mu.Lock()
		s.rollback.pending = s.rollback.pending[1:]
		s.rollback.mu.Unlock()
		s.raft.changed.broadcast()
	}
}

// RolledBack reports whether this host's disk was found to have lost acknowledged writes, so that other data on it is outdated too. It stays true,
// also across restarts, until AcknowledgeRollback.
func (s *replicas) RolledBack() bool {
	s.rollback.mu.Lock()
	pending := len(s.rollback.pending) > 0
	s.rollback.mu.Unlock()
	return pending || s.dir.RolledBack()
}

// AcknowledgeRollback records that the caller no longer relies on the disk's other data.
func (s *replicas) AcknowledgeRollback() error { return s.dir.SetRolledBack(false) }

// MarkRolledBack quarantines all replicas in a store directory that is not open. Open then replaces each one once its shard has a quorum without
// it. Of cfg, only FS, Dir, ClusterID and PeerID are used.
func MarkRolledBack(cfg Config, why string) error {
	dir, err := manifest.Open(cfg.FS, cfg.Dir, cfg.ClusterID, cfg.PeerID)
	if err != nil {
		return err
	}
	return dir.QuarantineAll(why)
}
