package consensus

import (
	"context"
	"sync"
	"time"

	"github.com/lni/dragonboat/v4/raftio"
)

// leaders tracks the leader of each shard that has a local replica.
type leaders struct {
	// changed is broadcast at every change of a leader.
	changed *signal
	mu      sync.Mutex
	shards  map[uint64]*leaderState
}

type leaderState struct {
	info raftio.LeaderInfo
	// seen is when the last known leader was lost.
	seen time.Time
	// changed is closed and replaced with every change.
	changed chan struct{}
}

func (l *leaders) state(shard uint64) *leaderState {
	s, ok := l.shards[shard]
	if !ok {
		s = &leaderState{changed: make(chan struct{})}
		l.shards[shard] = s
	}
	return s
}

// get returns the last report and a channel that closes with the next one.
func (l *leaders) get(shard uint64) (raftio.LeaderInfo, <-chan struct{}) {
	l.mu.Lock()
	defer l.mu.Unlock()
	s := l.state(shard)
	return s.info, s.changed
}

// term returns the term of the known leader, or 0 if there is none.
func (l *leaders) term(shard uint64) uint64 {
	info, _ := l.get(shard)
	if info.LeaderID == raftio.NoLeader {
		return 0
	}
	return info.Term
}

// LeaderUpdated receives dragonboat's notifications of leader changes.
func (l *leaders) LeaderUpdated(info raftio.LeaderInfo) {
	l.mu.Lock()
	s := l.state(info.ShardID)
	if info.LeaderID == raftio.NoLeader && s.info.LeaderID != raftio.NoLeader {
		s.seen = time.Now()
	}
	s.info = info
	close(s.changed)
	s.changed = make(chan struct{})
	l.mu.Unlock()
	l.changed.broadcast()
}

// seen is when a shard last had a leader, in unix milliseconds; 0 is never.
func (l *leaders) seen(shard uint64) int64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	switch s := l.state(shard); {
	case s.info.LeaderID != raftio.NoLeader:
		return time.Now().UnixMilli()
	case s.seen.IsZero():
		return 0
	default:
		return s.seen.UnixMilli()
	}
}

// forget drops the report of a replica that stopped.
func (l *leaders) forget(shard uint64) {
	l.LeaderUpdated(raftio.LeaderInfo{ShardID: shard})
}

func leads(info raftio.LeaderInfo) bool {
	return info.LeaderID != raftio.NoLeader && info.LeaderID == info.ReplicaID
}

// leads reports whether the replica leads its shard, as far as it knows.
func (r *replica) leads() bool {
	info, _ := r.raft.leaders.get(r.shard)
	return leads(info) && info.ReplicaID == r.id
}

// mailbox delivers leadership changes. It keeps only the newest per shard, so that a slow reader blocks no sender.
type mailbox struct {
	mu      sync.Mutex
	pending map[uint64]Leadership
	order   []uint64
	wake    chan struct{}
	out     chan Leadership
}

func (m *mailbox) put(l Leadership) {
	m.mu.Lock()
	if _, waiting := m.pending[l.Shard]; !waiting {
		m.order = append(m.order, l.Shard)
	}
	m.pending[l.Shard] = l
	m.mu.Unlock()
	select {
	case m.wake <- struct{}{}:
	default:
	}
}

func (m *mailbox) take() (Leadership, bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if len(m.order) == 0 {
		return Leadership{}, false
	}
	l := m.pending[m.order[0]]
	delete(m.pending, l.Shard)
	m.order = m.order[1:]
	return l, true
}

// run delivers what is put until ctx ends.
func (m *mailbox) run(ctx context.Context) {
	for {
		l, ok := m.take()
		if !ok {
			select {
			case <-ctx.Done():
				return
			case <-m.wake:
				continue
			}
		}
		select {
		case <-ctx.Done():
			return
		case m.out <- l:
		}
	}
}

// barrierPause is how long a new leader waits before it retries its first linearizable read.
const barrierPause = time.Millisecond

// followLeadership reports the replica's leadership changes until ctx is done. A gain is reported only after a read barrier: raft elects a
// leader before it has applied all that its predecessor committed, and code that decides from the local View must see those entries.
func (r *replica) followLeadership(ctx context.Context) {
	var reported Leadership
	report := func(l Leadership) {
		if l.Leader != reported.Leader || (l.Leader && l.Term != reported.Term) {
			reported = l
			r.leading.Store(l.Leader)
			r.raft.reports.put(l)
		}
	}
	defer func() { report(Leadership{Shard: r.shard, Term: reported.Term}) }()
	for {
		info, changed := r.raft.leaders.get(r.shard)
		var retry <-chan time.Time
		if !leads(info) || info.ReplicaID != r.id {
			report(Leadership{Shard: r.shard, Term: info.Term})
		} else if reported.Term != info.Term || !reported.Leader {
			if _, err := r.confirmed(ctx); err == nil {
				r.becomeReady()
				report(Leadership{Shard: r.shard, Leader: true, Term: info.Term})
			} else if ctx.Err() == nil {
				// A leader refuses reads until it has committed an entry of its own term. Retrying without a pause would only keep it busy.
				retry = time.After(barrierPause)
			}
		}
		select {
		case <-retry:
		case <-ctx.Done():
			return
		case <-changed:
		}
	}
}
