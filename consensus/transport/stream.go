package transport

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"runtime"
	"slices"
	"sync"
	"time"

	"shoal/consensus/bugs"
)

// linePending is how much may wait on a line while it writes, in bytes; who comes then waits as well.
const linePending = 4 << 20

// stream is a connection that raft sends on. dragonboat can spread a host's shards over several connections to each peer, with a goroutine for
// each; here these share one line. What they have to say at the same moment is collected and leaves with one write, so that a peer with
// many shards is woken once and not four times, and less is spent on TLS records and system calls.
type stream struct {
	log  *slog.Logger
	gone func(*stream) // takes it out of the transport's table

	// dialled is closed when conn or err is set.
	dialled chan struct{}
	conn    net.Conn

	mu sync.Mutex
	// room wakes those who wait for pending to be written.
	room *sync.Cond
	// users are the connections that dragonboat has on the line.
	users int
	// err is why the line cannot be used any more.
	err     error
	writing bool
	// pending is what is to be written, nil for nothing.
	pending []byte
	// held says that some of pending waits for company, until due fires.
	held bool
	due  *time.Timer
	// probed is when the connection was last checked for a stall.
	probed time.Time
}

func newStream(log *slog.Logger, gone func(*stream)) *stream {
	l := &stream{log: log, gone: gone, dialled: make(chan struct{}), users: 1}
	l.room = sync.NewCond(&l.mu)
	return l
}

// dial connects the line, once, for its first user.
func (l *stream) dial(ctx context.Context, dial func(context.Context) (net.Conn, error)) error {
	conn, err := dial(ctx)
	l.mu.Lock()
	l.conn, l.err = conn, err
	l.mu.Unlock()
	close(l.dialled)
	if err != nil {
		l.release()
	}
	return err
}

// await waits until the line is dialled, for a user that joined.
func (l *stream) await(ctx context.Context) error {
	var err error
	select {
	case <-l.dialled:
		l.mu.Lock()
		err = l.err
		l.mu.Unlock()
	case <-ctx.Done():
		err = ctx.Err()
	}
	if err != nil {
		l.release()
	}
	return err
}

// release gives one connection on the line back. The last closes it.
func (l *stream) release() {
	l.mu.Lock()
	l.users--
	last, conn := l.users == 0, l.conn
	if last && l.due != nil {
		l.due.Stop()
	}
	l.mu.Unlock()
	if !last {
		return
	}
	l.gone(l)
	if conn != nil {
		l.hangUp()
	}
}

// watch ends the line when the other side is gone, also while nothing is sent: nobody writes on it but this side.
func (l *stream) watch() {
	_, err := l.conn.Read(make([]byte, 1))
	if err == nil {
		err = fmt.Errorf("%w: an answer", errFrame)
	}
	l.mu.Lock()
	broken := l.err != nil
	if !broken {
		l.err = err
	}
	l.room.Broadcast()
	l.mu.Unlock()
	if !broken {
		l.hangUp()
	}
}

// probeEvery bounds how often a connection is checked for a stall, which takes a system call.
const probeEvery = 300 * time.Millisecond

var errStalled = errors.New("the peer's host acknowledges nothing")

// broken reports whether the stream must be replaced. That includes a connection whose retransmissions go unanswered: TCP doubles the pause between
// them, so it would stay silent after an outage for as long as the outage lasted. A slow receiver still acknowledges, and keeps its connection.
func (l *stream) broken() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	conn, knows := l.conn.(interface{ Stalled() bool })
	if l.err != nil || !knows || time.Since(l.probed) < probeEvery || bugs.On(bugs.NoRedial) {
		return l.err != nil
	}
	l.probed = time.Now()
	if !conn.Stalled() {
		return false
	}
	l.err = errStalled
	l.room.Broadcast()
	go l.hangUp() // closing TLS writes, which may block
	return true
}

func (l *stream) hangUp() {
	if err := l.conn.Close(); err != nil {
		l.log.Debug("close raft connection", "error", err)
	}
}

// join takes a further connection on the line; it returns false if that is over.
func (l *stream) join() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.users == 0 || l.err != nil {
		return false
	}
	l.users++
	return true
}

type marshaler interface {
	Size() int
	MarshalTo([]byte) (int, error)
}

// send puts a frame on the line. Whoever finds it idle writes, for itself and for all who come meanwhile; the others do not wait. A write
// that fails is told to whoever sends next: raft's messages may be lost.
//
// A frame with patience may wait for so long, and leaves earlier if anything else does.
func (l *stream) send(kind byte, m marshaler, timeout time.Duration) error {
	n := m.Size()
	if n > maxFrame {
		return fmt.Errorf("%w: %d bytes to send", errFrame, n)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	for l.writing && len(l.pending) > linePending && l.err == nil {
		l.room.Wait()
	}
	if l.err != nil {
		return l.err
	}
	if err := l.add(kind, n, m); err != nil || l.writing {
		return err
	}
	if timeout > 0 {
		l.hold(timeout)
		return nil
	}
	l.writing = true
	// Other shards of this host often have something to say to the peer at the same moment.
	l.mu.Unlock()
	runtime.Gosched()
	l.mu.Lock()
	return l.empty()
}

// hold lets what is pending wait, unless some of it does already.
func (l *stream) hold(timeout time.Duration) {
	switch {
	case l.held:
		return
	case l.due == nil:
		l.due = time.AfterFunc(timeout, l.letGo)
	default:
		l.due.Reset(timeout)
	}
	l.held = true
}

// letGo writes what has waited long enough.
func (l *stream) letGo() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !l.held || l.writing || l.users == 0 || l.err != nil {
		return
	}
	l.writing = true
	_ = l.empty() // told to whoever sends next
}

// empty writes until nothing is pending.
func (l *stream) empty() error {
	for len(l.pending) > 0 && l.err == nil {
		l.write()
	}
	l.writing = false
	l.room.Broadcast()
	return l.err
}

// add appends a frame to what is pending.
func (l *stream) add(kind byte, n int, m marshaler) error {
	if l.pending == nil {
		l.pending = borrow()
	}
	at := len(l.pending)
	b := slices.Grow(l.pending, n+5)[:at+n+5]
	b[at] = kind
	binary.BigEndian.PutUint32(b[at+1:], uint32(n))
	if _, err := m.MarshalTo(b[at+5:]); err != nil {
		return err
	}
	l.pending = b
	return nil
}

// write writes what is pending. It lets go of the mutex meanwhile.
func (l *stream) write() {
	if l.held {
		l.held = false
		l.due.Stop()
	}
	b := l.pending
	l.pending = nil
	l.mu.Unlock()
	err := l.conn.SetWriteDeadline(time.Now().Add(writeTimeout))
	if err == nil {
		_, err = l.conn.Write(b)
	}
	l.mu.Lock()
	giveBack(b)
	l.room.Broadcast()
	if err != nil {
		l.err = err
		l.mu.Unlock()
		l.hangUp() // TLS says goodbye, which may take a while
		l.mu.Lock()
	}
}
