package consensustest

import (
	"encoding/binary"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/lni/dragonboat/v4/raftpb"
)

// Lag is how much later than its leader a follower applies a write, at least. A test that expects a local read on a follower to show another
// peer's last write therefore fails on every run, not only on a busy machine.
const Lag = 50 * time.Millisecond

// SetLag replaces [Lag], also on open connections. Zero turns the lag off.
func (n *Network) SetLag(lag time.Duration) {
	n.commits.mu.Lock()
	defer n.commits.mu.Unlock()
	n.commits.lag = lag
}

// commits withholds new commit indexes from followers, until a later heartbeat repeats them. No message is late, so elections and the
// leader's own writes take as long as without the lag.
type commits struct {
	mu   sync.Mutex
	lag  time.Duration
	sent map[follower][]commit // ascending; the first is the newest that the follower may know
}

type follower struct{ shard, replica, term uint64 }

type commit struct {
	index uint64
	at    time.Time
}

// delay lowers the commit index of a leader's message.
func (c *commits) delay(m *raftpb.Message) {
	c.mu.Lock()
	defer c.mu.Unlock()
	to := follower{m.ShardID, m.To, m.Term}
	sent := c.sent[to]
	// Raft relies on a membership change arriving with the commit of the previous one: a new leader with two uncommitted changes panics.
	if sent == nil || slices.ContainsFunc(m.Entries, func(e raftpb.Entry) bool { return e.IsConfigChange() }) {
		sent = []commit{{index: m.Commit}}
	}
	if m.Commit > sent[len(sent)-1].index {
		sent = append(sent, commit{m.Commit, time.Now()})
	}
	for len(sent) > 1 && time.Since(sent[1].at) >= c.lag {
		sent = sent[1:]
	}
	c.sent[to] = sent
	m.Commit = min(m.Commit, sent[0].index)
}

// A frame of package transport begins with its type and its length.
const (
	batchFrame  = 1
	frameHeader = 5
)

func appendBatch(frames []byte, batch *raftpb.MessageBatch) ([]byte, error) {
	body, err := batch.Marshal()
	return append(binary.BigEndian.AppendUint32(append(frames, batchFrame), uint32(len(body))), body...), err
}

// lagging is a host's connection for raft. Each of its writes consists of whole frames.
type lagging struct {
	net.Conn
	commits *commits
}

func (c lagging) Write(frames []byte) (int, error) {
	var delayed []byte
	rest := frames
	for len(rest) > 0 && rest[0] == batchFrame { // snapshots have their own connections
		end := frameHeader + binary.BigEndian.Uint32(rest[1:])
		var batch raftpb.MessageBatch
		if err := batch.Unmarshal(rest[frameHeader:end]); err != nil {
			return 0, err
		}
		for i := range batch.Requests {
			if m := &batch.Requests[i]; m.Type == raftpb.Replicate || m.Type == raftpb.Heartbeat {
				c.commits.delay(m)
			}
		}
		var err error
		if delayed, err = appendBatch(delayed, &batch); err != nil {
			return 0, err
		}
		rest = rest[end:]
	}
	if _, err := c.Conn.Write(append(delayed, rest...)); err != nil {
		return 0, err
	}
	return len(frames), nil
}
