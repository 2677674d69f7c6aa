// Package line carries the messages between two copies of a volume: frames with checksums (frame.go), over TLS (secure.go), over a connection
// that two peers have made and given to their programs. A line outlives those peers.
package line

import (
	"context"
	"crypto/tls"
	"net"
	"sync"
	"time"

	"shoal/runtime/copies/protocol"
)

const (
	handshakeLimit = 5 * time.Second
	// burst is how much is encrypted before it is written.
	burst = 128 << 10
)

// Line takes messages from its beginning, and sends them once it has a connection.
type Line struct {
	mu      sync.Mutex
	changed sync.Cond
	queue   []protocol.Message
	bytes   int // of the queue, and of what is being written
	conn    net.Conn
	closed  bool
}

// New returns a line without a connection.
func New() *Line {
	l := &Line{}
	l.changed.L = &l.mu
	return l
}

// Send never waits. A message that begins a session lets go of those of earlier ones.
func (l *Line) Send(m *protocol.Message) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.closed {
		return
	}
	if m.Kind == protocol.MsgPrepare {
		l.bytes -= weigh(l.queue...)
		l.queue = nil
	}
	l.queue, l.bytes = append(l.queue, *m), l.bytes+weigh(*m)
	l.changed.Broadcast()
}

func weigh(messages ...protocol.Message) (bytes int) {
	for i := range messages {
		if bytes += headSize; !protocol.IsHole(messages[i].Data) {
			bytes += len(messages[i].Data)
		}
	}
	return bytes
}

// Await returns when no more than so many bytes wait to be sent.
func (l *Line) Await(bytes int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for l.bytes > bytes && !l.closed {
		l.changed.Wait()
	}
}

// Close loses what was not sent.
func (l *Line) Close() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.conn != nil {
		_ = l.conn.Close() // nothing is owed to the other end
	}
	l.closed, l.queue = true, nil
	l.changed.Broadcast()
}

// Run sends and receives over a connection until either fails, or receive does, or the line is closed. extents says how many the volume has.
func (l *Line) Run(conn net.Conn, secret []byte, dialed bool, extents func() int, receive func(*protocol.Message) error) error {
	defer l.Close()
	l.mu.Lock()
	closed := l.closed
	l.conn = conn
	l.mu.Unlock()
	if closed {
		return net.ErrClosed
	}
	impatient(conn)
	ctx, cancel := context.WithTimeout(context.Background(), handshakeLimit)
	defer cancel()
	corked := &corked{Conn: conn}
	secured, err := secure(ctx, corked, secret, dialed)
	if err != nil {
		return err
	}
	go l.write(secured, corked)
	var head [headSize]byte
	for {
		m, err := readFrame(secured, &head, extents)
		if err == nil {
			err = receive(&m)
		}
		if err != nil {
			return err
		}
	}
}

func (l *Line) write(conn *tls.Conn, raw *corked) {
	defer l.Close()
	var head []byte
	for batch := l.next(nil); batch != nil; batch = l.next(batch) {
		raw.cork()
		for i := range batch {
			var data []byte
			head, data = appendFrame(head[:0], &batch[i])
			if len(data) <= 2*block {
				head, data = append(head, data...), nil // one record
			}
			if _, err := conn.Write(head); err != nil {
				return
			}
			if _, err := conn.Write(data); err != nil {
				return
			}
		}
		if raw.uncork() != nil {
			return
		}
	}
}

// next waits for more to write, after a batch was. It is nil when the line is closed.
func (l *Line) next(written []protocol.Message) []protocol.Message {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.bytes -= weigh(written...)
	clear(written)
	l.changed.Broadcast()
	for len(l.queue) == 0 && !l.closed {
		l.changed.Wait()
	}
	if l.closed {
		return nil
	}
	// No more than a burst leaves the queue, where the next session can still let go of it.
	n, bytes := 0, 0
	for ; n < len(l.queue) && bytes < burst; n++ {
		bytes += weigh(l.queue[n])
	}
	batch := append(written[:0], l.queue[:n]...)
	clear(l.queue[:n])
	if n == len(l.queue) {
		l.queue = l.queue[:0]
	} else {
		l.queue = l.queue[n:]
	}
	return batch
}

var bursts = sync.Pool{New: func() any { return new([]byte) }}

// corked makes one call of the kernel of many records of TLS. A line at rest has no buffer.
type corked struct {
	net.Conn
	mu      sync.Mutex // TLS writes from its reader, too
	pending *[]byte
}

func (c *corked) cork() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.pending = bursts.Get().(*[]byte)
}

func (c *corked) Write(b []byte) (int, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.pending == nil {
		return c.Conn.Write(b)
	}
	if *c.pending = append(*c.pending, b...); len(*c.pending) >= burst {
		return len(b), c.flush()
	}
	return len(b), nil
}

func (c *corked) flush() (err error) {
	if len(*c.pending) > 0 {
		_, err = c.Conn.Write(*c.pending)
	}
	*c.pending = (*c.pending)[:0]
	return err
}

func (c *corked) uncork() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	err := c.flush()
	bursts.Put(c.pending)
	c.pending = nil
	return err
}
