package transport

import (
	"context"
	"log/slog"
	"net"
	"time"

	"github.com/lni/dragonboat/v4/raftio"
	"github.com/lni/dragonboat/v4/raftpb"
)

// messageConn is one of dragonboat's connections to a peer, on a shared stream if one is available. dragonboat uses it from one goroutine.
//
// It never fails: a message that cannot be sent is dropped, which raft tolerates. After a failure, dragonboat would stop sending to that
// peer, on all connections, for up to one and a half seconds of wall-clock time. A peer that returned meanwhile would miss an election, and
// if the clock were set back meanwhile, the pause would grow by that amount.
type messageConn struct {
	// find dials the peer, or joins the existing stream to it.
	find   func() (*stream, error)
	stream *stream
	// failed is when dialling the peer last failed, or zero after a success.
	failed time.Time
	log    *slog.Logger
	// outgoing filters the messages to send. Nil lets all pass.
	outgoing func(raftpb.MessageBatch) raftpb.MessageBatch
	// preface is Factory.Preface for this peer, or nil. prefaced is the stream that has got it.
	preface  func() []raftpb.Message
	prefaced *stream
	// timeout is how long non-urgent messages may be delayed.
	timeout time.Duration
}

func (c *messageConn) Close() {
	if c.stream != nil {
		c.stream.release()
	}
}

// redialEvery is the pause before a peer is dialled again after a failure.
const redialEvery = 100 * time.Millisecond

// usable reports whether the connection has a working stream. It replaces a broken one if it can.
func (c *messageConn) usable() bool {
	if c.stream != nil && !c.stream.broken() {
		return true
	}
	if !c.failed.IsZero() && time.Since(c.failed) < redialEvery {
		return false
	}
	l, err := c.find()
	if err != nil {
		c.log.Debug("raft connection", "error", err)
		c.failed = time.Now()
		return false
	}
	if c.stream != nil {
		c.stream.release()
	}
	c.stream, c.failed = l, time.Time{}
	return true
}

func (c *messageConn) SendMessageBatch(b raftpb.MessageBatch) error {
	if c.outgoing != nil {
		b = c.outgoing(b)
	}
	if len(b.Requests) == 0 || !c.usable() {
		return nil
	}
	if c.preface != nil && c.prefaced != c.stream {
		c.prefaced = c.stream
		b.Requests = append(c.preface(), b.Requests...)
	}
	timeout := time.Duration(0)
	if noHurry(b.Requests) {
		timeout = c.timeout
	}
	if err := c.stream.send(frameBatch, &b, timeout); err != nil {
		c.log.Debug("raft messages are lost", "error", err)
	}
	return nil
}

// noHurry reports whether the messages only acknowledge a heartbeat or report a follower's in-memory log size. A response with a hint confirms a
// read, and is urgent. Heartbeats are never delayed: all leaders of a host send them at the same time, and they flush the delayed messages.
func noHurry(messages []raftpb.Message) bool {
	for i := range messages {
		switch m := &messages[i]; m.Type {
		case raftpb.RateLimit:
		case raftpb.HeartbeatResp:
			if m.Hint != 0 || m.HintHigh != 0 {
				return false
			}
		default:
			return false
		}
	}
	return true
}

// GetConnection returns a connection for the messages of many shards.
func (t *transport) GetConnection(ctx context.Context, target string) (raftio.IConnection, error) {
	find := func() (*stream, error) { return t.shared(ctx, target) }
	c := &messageConn{find: find, log: t.Logger, outgoing: t.Outgoing, timeout: t.Timeout}
	if t.Preface != nil {
		c.preface = func() []raftpb.Message { return t.Preface(target) }
	}
	return c, nil
}

// shared returns the stream to a peer, and dials it if there is none.
func (t *transport) shared(ctx context.Context, target string) (*stream, error) {
	t.mu.Lock()
	l, ok := t.lines[target]
	joined := ok && l.join()
	if !joined {
		l = newStream(t.Logger, func(l *stream) { t.drop(target, l) })
		t.lines[target] = l
	}
	t.mu.Unlock()
	if joined {
		if err := l.await(ctx); err != nil {
			return nil, err
		}
		return l, nil
	}
	if err := l.dial(ctx, t.dialler(target)); err != nil {
		return nil, err
	}
	t.done.Go(l.watch)
	return l, nil
}

// drop forgets a peer's stream, unless it was already replaced.
func (t *transport) drop(target string, l *stream) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.lines[target] == l {
		delete(t.lines, target)
	}
}

// snapshotConn is a stream for one snapshot. It never fails either: after an error, the remaining chunks are dropped. The leader learns of
// that from the follower, which keeps asking for what it lacks.
type snapshotConn struct {
	stream *stream
	log    *slog.Logger
	lost   bool
}

func (c *snapshotConn) Close() {
	if c.stream != nil {
		c.stream.release()
	}
}

func (c *snapshotConn) SendChunk(chunk raftpb.Chunk) error {
	if c.lost {
		return nil
	}
	if err := c.stream.send(frameChunk, &chunk, 0); err != nil {
		c.log.Warn("a snapshot could not be sent", "shard", chunk.ShardID, "replica", chunk.ReplicaID, "error", err)
		c.lost = true
	}
	return nil
}

// GetSnapshotConnection gives every snapshot its own stream, so that it does not delay other messages.
func (t *transport) GetSnapshotConnection(ctx context.Context, target string) (raftio.ISnapshotConnection, error) {
	l := newStream(t.Logger, func(*stream) {})
	if err := l.dial(ctx, t.dialler(target)); err != nil {
		t.Logger.Warn("a snapshot could not be sent", "peer", target, "error", err)
		return &snapshotConn{log: t.Logger, lost: true}, nil
	}
	return &snapshotConn{stream: l, log: t.Logger}, nil
}

func (t *transport) dialler(target string) func(context.Context) (net.Conn, error) {
	return func(ctx context.Context) (net.Conn, error) {
		ctx, cancel := context.WithTimeout(ctx, writeTimeout)
		defer cancel()
		return t.Dial(ctx, target)
	}
}
