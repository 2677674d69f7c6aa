package consensus

import (
	"maps"
	"sync"

	"github.com/lni/dragonboat/v4/raftpb"

	"shoal/consensus/logstore"
)

// progress is what a replica knows about the other replicas of its group, from their messages. dragonboat tracks that only on a leader, only
// for one term, and does not expose it.
type progress struct {
	mu      sync.Mutex
	remotes map[uint64]remoteProgress
}

type remoteProgress struct {
	peer    string
	durable logstore.Position
	// confirmations counts the responses to reads. Other heartbeat responses may have waited a tick in the transport.
	confirmations uint64
}

// provenBy returns what the sender of a message must have on its disk. It is zero if the message proves nothing.
func provenBy(m *raftpb.Message) logstore.Position {
	switch {
	case m.Reject:
	case m.Type == raftpb.ReplicateResp:
		return logstore.Position{Term: m.Term, Last: m.LogIndex}
	case m.Type == raftpb.Replicate, m.Type == raftpb.Heartbeat: // a leader sends entries before it has synced them, but no commit index
		return logstore.Position{Term: m.Term, Last: m.Commit}
	case m.Type == raftpb.RequestVote, m.Type == raftpb.RequestVoteResp:
		return logstore.Position{Term: m.Term, Voted: true}
	case m.Type == raftpb.HeartbeatResp:
		return logstore.Position{Term: m.Term}
	}
	return logstore.Position{}
}

func (p *progress) observe(peer string, m *raftpb.Message) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.remotes == nil {
		p.remotes = map[uint64]remoteProgress{}
	}
	remote := p.remotes[m.From]
	remote.peer = peer
	remote.durable = remote.durable.Merge(provenBy(m))
	if m.Type == raftpb.HeartbeatResp && m.Hint != 0 {
		remote.confirmations++
	}
	p.remotes[m.From] = remote
}

// all returns the progress by replica ID.
func (p *progress) all() map[uint64]remoteProgress {
	p.mu.Lock()
	defer p.mu.Unlock()
	return maps.Clone(p.remotes)
}

// prune forgets the replicas that the group has removed.
func (p *progress) prune(m membership) {
	p.mu.Lock()
	defer p.mu.Unlock()
	maps.DeleteFunc(p.remotes, func(id uint64, _ remoteProgress) bool { return m.removed(id) })
}
