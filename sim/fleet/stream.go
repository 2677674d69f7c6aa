package fleet

import (
	"bytes"
	"io"
	"net"
	"net/netip"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"shoal/peer/liveness/heartbeat"
	"shoal/peer/pki"
)

// streamBuffer is the number of unread bytes that a stream holds.
const streamBuffer = 1 << 20

// stream is one direction of a connection. Bytes arrive in order, after the network's delay, and not while the direction is blocked.
type stream struct {
	network  *Network
	from, to netip.AddrPort
	reverse  *stream       // carries the acknowledgements
	failed   chan struct{} // closed when err is set

	mu       sync.Mutex
	toRead   gate        // wakes blocked readers
	toWrite  gate        // wakes blocked writers
	arrives  *time.Timer // fires when the first segment arrives, so that a reader wakes up only once
	segments []segment
	held     int       // bytes in segments
	last     time.Time // when the last segment arrives; segments are never reordered
	blocked  blockage
	changes  int         // counts the changes of blocked
	lostAt   time.Time   // when the first segment was lost to the blockage; zero if none was
	unacked  time.Time   // when the first segment was written whose acknowledgement is blocked; zero if none was
	retry    time.Time   // the retransmission that follows the last blockage
	mute     bool        // the reverse direction is blocked
	ended    bool        // the writer has closed
	requests bool        // the stream carries client requests other than lease renewals
	calls    *callStream // nil unless a LateCall counts its requests
	err      error
	readBy   time.Time
	writeBy  time.Time
}

type segment struct {
	data []byte
	at   time.Time
}

// streamPair returns both directions of a new connection.
func (n *Network) streamPair(client, server netip.AddrPort) (forth, back *stream) {
	forth = &stream{network: n, from: client, to: server, failed: make(chan struct{}), arrives: time.NewTimer(0)}
	back = &stream{network: n, from: server, to: client, failed: make(chan struct{}), arrives: time.NewTimer(0), reverse: forth}
	forth.reverse = back
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, s := range []*stream{forth, back} {
		s.arrives.Stop()
		s.blocked = n.blockage(s.from.Addr(), s.to.Addr())
		s.reverse.mute = s.blocked != unblocked
		n.streams[s] = struct{}{}
	}
	return forth, back
}

// arrival returns the delay of a segment that is written now.
func (n *Network) arrival(from, to netip.Addr, request bool) time.Duration {
	n.mu.Lock()
	defer n.mu.Unlock()
	delay := n.delay(from, to)
	if loss := n.loss(from, to); loss > 0 && n.rng.Float64() < loss {
		delay += n.weather.Retransmit
	}
	if request {
		return max(delay, time.Until(n.held[from]))
	}
	return delay
}

// greet inspects the first TLS record, in which a client names its service.
func (s *stream) greet(record []byte) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.requests = isClientHello(record) && !bytes.Contains(record, []byte(heartbeat.Service))
	s.calls = s.network.late.Load().follow(s.from.Addr(), record)
}

func isClientHello(record []byte) bool {
	const typeAt, clientHello = 5, 1
	return len(record) > typeAt && record[typeAt] == clientHello
}

// gate is a condition variable that works with select. The guarding mutex must be held for all its methods, but not while waiting.
type gate struct {
	waiting int
	next    chan struct{} // closed when the gate opens
}

func (g *gate) enter() <-chan struct{} {
	if g.next == nil {
		g.next = make(chan struct{})
	}
	g.waiting++
	return g.next
}

func (g *gate) leave() { g.waiting-- }

func (g *gate) open() {
	if g.waiting > 0 && g.next != nil { // woken goroutines may not have called leave yet
		close(g.next)
		g.next = nil
	}
}

// change wakes all blocked readers and writers. The caller holds s.mu.
func (s *stream) change() {
	s.toRead.open()
	s.toWrite.open()
}

func (s *stream) write(b []byte) (int, error) {
	written := 0
	for {
		s.mu.Lock()
		switch {
		case s.err != nil || s.ended:
			err := s.err
			s.mu.Unlock()
			if err == nil {
				err = io.ErrClosedPipe
			}
			return written, err
		case expired(s.writeBy):
			s.mu.Unlock()
			return written, os.ErrDeadlineExceeded
		case s.held < streamBuffer:
			at := time.Now().Add(s.network.arrival(s.from.Addr(), s.to.Addr(), s.requests) + s.calls.delay(b))
			if at.Before(s.last) {
				at = s.last
			}
			s.last = at
			if s.mute && s.unacked.IsZero() {
				s.unacked = time.Now()
			}
			if s.blocked != unblocked && s.lostAt.IsZero() {
				s.lostAt = time.Now()
			}
			s.segments = append(s.segments, segment{append([]byte(nil), b...), at})
			s.held += len(b)
			if len(s.segments) == 1 {
				s.arrives.Reset(time.Until(at))
			}
			s.mu.Unlock()
			return len(b), nil
		}
		changed, until := s.toWrite.enter(), s.writeBy
		s.mu.Unlock()
		waitChange(changed, nil, until)
		s.mu.Lock()
		s.toWrite.leave()
		s.mu.Unlock()
	}
}

func (s *stream) read(b []byte) (int, error) {
	for {
		s.mu.Lock()
		ready := len(s.segments) > 0 && s.blocked == unblocked && !s.segments[0].at.After(time.Now())
		switch {
		case expired(s.readBy):
			s.mu.Unlock()
			return 0, os.ErrDeadlineExceeded
		case ready:
			head := &s.segments[0]
			n := copy(b, head.data)
			head.data = head.data[n:]
			if len(head.data) == 0 {
				s.segments = s.segments[1:]
				if len(s.segments) > 0 {
					s.arrives.Reset(time.Until(s.segments[0].at))
				}
			}
			s.held -= n
			s.change()
			s.mu.Unlock()
			return n, nil
		case s.err != nil:
			defer s.mu.Unlock()
			return 0, s.err
		case s.ended && len(s.segments) == 0 && s.blocked == unblocked:
			s.mu.Unlock()
			return 0, io.EOF
		}
		changed, until := s.toRead.enter(), s.readBy
		s.mu.Unlock()
		waitChange(changed, s.arrives.C, until)
		s.mu.Lock()
		s.toRead.leave()
		s.mu.Unlock()
	}
}

// arrived counts what can be read without waiting.
func (s *stream) arrived() (segments, size int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, segment := range s.segments {
		if s.blocked != unblocked || segment.at.After(time.Now()) {
			break
		}
		segments++
		size += int64(len(segment.data))
	}
	return segments, size
}

func expired(deadline time.Time) bool { return !deadline.IsZero() && !time.Now().Before(deadline) }

// waitChange waits for a change, an arrival or the deadline until, which may be zero for none.
func waitChange(changed <-chan struct{}, arrival <-chan time.Time, until time.Time) {
	var late <-chan time.Time
	if !until.IsZero() {
		timer := time.NewTimer(time.Until(until))
		defer timer.Stop()
		late = timer.C
	}
	select {
	case <-changed:
	case <-arrival:
	case <-late:
	}
}

// fail breaks the stream. Only the first error is kept.
func (s *stream) fail(err error) {
	s.mu.Lock()
	if s.err == nil {
		s.err = err
		close(s.failed)
		s.change()
	}
	s.mu.Unlock()
	s.forget()
}

// end closes the writing side. Segments in flight still arrive.
func (s *stream) end() {
	s.mu.Lock()
	s.ended = true
	s.change()
	s.mu.Unlock()
}

func (s *stream) forget() {
	s.network.mu.Lock()
	delete(s.network.streams, s)
	s.network.mu.Unlock()
}

// conn is one end of a connection.
type conn struct {
	in, out       *stream
	local, remote netip.AddrPort
	cpu           *cpu
	greeted       atomic.Bool  // the first bytes were written
	paid          atomic.Int64 // unread bytes for which the CPU was charged
}

var _ net.Conn = (*conn)(nil)

// Read charges the machine's CPU for each message. A reader that has its turn handles all that has arrived, as one system call would return it.
//
// The reader of a closed connection waits no longer. gRPC retries without a pause from its writer's failure until its reader's, and virtual time
// would stand still meanwhile.
func (c *conn) Read(b []byte) (int, error) {
	n, err := c.in.read(b)
	if n > 0 && c.paid.Add(-int64(n)) < 0 {
		messages, size := c.in.arrived()
		c.paid.Store(size)
		c.cpu.work((1+messages)*messageCost, c.in.failed)
	}
	return n, err
}

// tlsHandshake is the first byte of a TLS record that carries a handshake, and not an alert.
const tlsHandshake = 22

// Write charges a TLS handshake for a connection's first bytes. A server that refuses or postpones the handshake has written no such record.
func (c *conn) Write(b []byte) (int, error) {
	if !c.greeted.Swap(true) && len(b) > 0 && b[0] == tlsHandshake {
		c.out.greet(b)
		if bytes.Contains(b, []byte(pki.ReturnService)) && isClientHello(b) {
			c.cpu.refreshes.Add(1)
		}
		c.cpu.handshake(c.remote.Addr())
	}
	return c.out.write(b)
}

// Delivered reports whether the other machine has acknowledged all that was written, as a kernel would tell transport.Conn.
func (c *conn) Delivered() bool { return c.out.acknowledged() }

// Stalled reports whether three retransmissions in a row went unanswered, likewise.
func (c *conn) Stalled() bool { return c.out.backsOff() }

// Close implements net.Conn. The other end can still read everything that was written.
func (c *conn) Close() error {
	c.out.end()
	c.in.fail(net.ErrClosed)
	return nil
}

func (c *conn) LocalAddr() net.Addr  { return net.TCPAddrFromAddrPort(c.local) }
func (c *conn) RemoteAddr() net.Addr { return net.TCPAddrFromAddrPort(c.remote) }

func (c *conn) SetDeadline(t time.Time) error {
	_ = c.SetReadDeadline(t)
	return c.SetWriteDeadline(t)
}

func (c *conn) SetReadDeadline(t time.Time) error {
	c.in.mu.Lock()
	defer c.in.mu.Unlock()
	c.in.readBy = t
	c.in.toRead.open()
	return nil
}

func (c *conn) SetWriteDeadline(t time.Time) error {
	c.out.mu.Lock()
	defer c.out.mu.Unlock()
	c.out.writeBy = t
	c.out.toWrite.open()
	return nil
}
