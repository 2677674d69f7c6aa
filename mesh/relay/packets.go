package relay

import (
	"context"

	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"sync"
	"time"
)

const (
	// backlog is how many packets may wait for a connection, or to be read. Gossip repeats what is lost.
	backlog = 256
	// lineIdle is after how long without packets the way to a peer is given up.
	lineIdle = time.Minute
	// lineTimeout bounds the search for a way, linePause comes after one that was not found.
	lineTimeout, linePause = 3 * time.Second, 200 * time.Millisecond
	// orderFor is how long the choice of relays holds.
	orderFor = time.Second
)

// Packets carries gossip packets to and from peers that have no address of their own. Each goes through two relays, so that the end of one is
// not taken for that of the peers behind it; gossip takes no harm from a packet that comes twice.
type Packets struct {
	away     *Away
	received chan packet
	ctx      context.Context // until Close
	end      context.CancelFunc
	running  sync.WaitGroup

	mu     sync.Mutex
	lines  map[way]chan []byte
	orders map[string]order
}

// way leads to a peer through another one.
type way struct{ to, relay string }

type order struct {
	relays []string
	until  time.Time
}

// NewPackets sends through away.
func NewPackets(away *Away) *Packets {
	p := &Packets{away: away, received: make(chan packet, backlog), lines: map[way]chan []byte{}, orders: map[string]order{}}
	p.ctx, p.end = context.WithCancel(context.Background())
	return p
}

// Leads reports whether an address is one that packets reach in this way.
func (p *Packets) Leads(to netip.AddrPort) bool { return Leads(to) }

// WriteTo implements net.PacketConn. It never waits.
func (p *Packets) WriteTo(b []byte, to net.Addr) (int, error) {
	at, ok := to.(*net.UDPAddr)
	if !ok {
		return 0, fmt.Errorf("%v is no address of a packet", to)
	}
	peerID, ok := PeerAt(at.AddrPort().Addr())
	if !ok {
		return 0, fmt.Errorf("%v does not lead through another peer", to)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.ctx.Err() != nil {
		return 0, net.ErrClosed
	}
	copied := append([]byte(nil), b...)
	relays := p.relays(peerID)
	if p.away.Direct.send(peerID, copied) {
		relays = relays[:min(1, len(relays))] // the direct path takes the place of the second relay
	}
	for _, relay := range relays {
		select {
		case p.line(way{peerID, relay}) <- copied:
		default: // as UDP does
		}
	}
	return len(b), nil
}

// relays are those through which packets go. The caller holds the mutex.
func (p *Packets) relays(peerID string) []string {
	if known, ok := p.orders[peerID]; ok && time.Now().Before(known.until) {
		return known.relays
	}
	relays := Order(peerID, p.away.Relays())
	relays = relays[:min(homes, len(relays))]
	p.orders[peerID] = order{relays: relays, until: time.Now().Add(orderFor)}
	return relays
}

// line is the queue of one way. The caller holds the mutex.
func (p *Packets) line(w way) chan<- []byte {
	queue := p.lines[w]
	if queue == nil {
		queue = make(chan []byte, backlog)
		p.lines[w] = queue
		p.running.Go(func() { p.run(w, queue) })
	}
	return queue
}

// run sends what is queued until nothing has come for a while.
func (p *Packets) run(w way, queue <-chan []byte) {
	var conn net.Conn
	defer func() {
		p.mu.Lock()
		delete(p.lines, w)
		p.mu.Unlock()
		if conn != nil {
			_ = conn.Close()
		}
	}()
	for {
		select {
		case <-p.ctx.Done():
			return
		case <-time.After(lineIdle):
			return
		case b := <-queue:
			if conn == nil {
				if conn = p.open(w); conn == nil {
					continue
				}
			}
			if writePacket(conn, b) != nil {
				_ = conn.Close()
				conn = nil
			}
		}
	}
}

// open finds the way; nil if there is none now.
func (p *Packets) open(w way) net.Conn {
	ctx, cancel := context.WithTimeout(p.ctx, lineTimeout)
	defer cancel()
	conn, err := p.away.through(ctx, w.relay, packets, w.to)
	if err != nil {
		select {
		case <-p.ctx.Done():
		case <-time.After(linePause):
		}
		return nil
	}
	go func() {
		// Nothing comes back but the end.
		_, _ = io.Copy(io.Discard, conn)
		_ = conn.Close()
	}()
	return conn
}

// receive delivers the packets of a connection until it ends.
func (p *Packets) receive(conn net.Conn, from netip.AddrPort) {
	for {
		b, err := readPacket(conn)
		if err != nil {
			return
		}
		if len(b) > 0 {
			p.deliver(b, from)
		}
	}
}

// deliver takes a packet in that came through another peer.
func (p *Packets) deliver(b []byte, from netip.AddrPort) {
	select {
	case p.received <- packet{b, from}:
	default: // as UDP does
	}
}

// ReadFrom implements net.PacketConn.
func (p *Packets) ReadFrom(b []byte) (int, net.Addr, error) {
	select {
	case got := <-p.received:
		return copy(b, got.bytes), net.UDPAddrFromAddrPort(got.from), nil
	case <-p.ctx.Done():
		return 0, nil, net.ErrClosed
	}
}

// Close implements net.PacketConn.
func (p *Packets) Close() error {
	p.mu.Lock()
	p.end()
	p.mu.Unlock()
	p.running.Wait()
	return nil
}

// LocalAddr implements net.PacketConn.
func (p *Packets) LocalAddr() net.Addr { return net.UDPAddrFromAddrPort(p.away.Self) }

// SetDeadline implements net.PacketConn, as do the next two: nobody who reads gossip sets any.
func (p *Packets) SetDeadline(time.Time) error { return os.ErrNoDeadline }

// SetReadDeadline implements net.PacketConn.
func (p *Packets) SetReadDeadline(time.Time) error { return os.ErrNoDeadline }

// SetWriteDeadline implements net.PacketConn.
func (p *Packets) SetWriteDeadline(time.Time) error { return os.ErrNoDeadline }
