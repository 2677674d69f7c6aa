package fleet

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"net/netip"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"shoal/internal/sleep"
)

// timeout is how long a blocked connection survives: the TCP keep-alive timeout of a real peer.
const timeout = 20 * time.Second

// Network connects the machines of a fleet in memory. Like a real network, it can lose packets and stall streams. All randomness comes from its seed.
type Network struct {
	mu        sync.Mutex
	rng       *rand.Rand
	weather   Weather
	cut       map[[2]netip.Addr]blockage   // from, to
	paused    map[netip.Addr]chan struct{} // closed when the machine resumes
	resumed   map[netip.Addr]time.Time     // when a machine's last pause ended
	held      map[netip.Addr]time.Time     // see HoldRequests
	late      atomic.Pointer[LateCall]
	lossy     map[netip.Addr]float64 // see SetLoss
	cpus      map[netip.Addr]*cpu
	slow      map[netip.Addr]time.Duration // extra delay of all traffic from and to a machine
	listeners map[netip.AddrPort]*listener
	sockets   map[netip.AddrPort]*socket
	streams   map[*stream]struct{}
}

// Weather is the delay and loss that apply to all traffic.
type Weather struct {
	Delay  time.Duration // of all traffic
	Jitter time.Duration // the maximum of a uniform extra delay of packets, which reorders them
	Loss   float64       // the fraction of lost packets; on a stream, a lost segment is delayed by Retransmit
	Double float64       // the fraction of packets that are delivered twice
	// Retransmit is the extra delay of a stream segment that was lost once.
	Retransmit time.Duration
}

// Calm is a healthy LAN.
var Calm = Weather{Delay: 200 * time.Microsecond, Retransmit: 200 * time.Millisecond}

// NewNetwork returns a calm network without machines.
func NewNetwork(seed uint64) *Network {
	return &Network{
		rng: rand.New(rand.NewPCG(seed, 0x6e6574)), weather: Calm, cut: map[[2]netip.Addr]blockage{}, slow: map[netip.Addr]time.Duration{},
		paused: map[netip.Addr]chan struct{}{}, resumed: map[netip.Addr]time.Time{}, cpus: map[netip.Addr]*cpu{},
		held:      map[netip.Addr]time.Time{},
		lossy:     map[netip.Addr]float64{},
		listeners: map[netip.AddrPort]*listener{}, sockets: map[netip.AddrPort]*socket{}, streams: map[*stream]struct{}{},
	}
}

// SetWeather changes the delay and loss of all traffic from now on.
func (n *Network) SetWeather(w Weather) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.weather = w
}

// Slow adds a delay to all traffic from and to a machine; 0 removes it.
func (n *Network) Slow(machine netip.Addr, by time.Duration) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.slow[machine] = by
}

// HoldRequests delays all that a machine sends on the connections that it has dialled, except its lease renewals, until a point in time.
func (n *Network) HoldRequests(machine netip.Addr, until time.Time) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.held[machine] = until
}

// delay returns the one-way delay between two addresses. The caller holds n.mu.
func (n *Network) delay(from, to netip.Addr) time.Duration {
	return n.weather.Delay + n.slow[from] + n.slow[to]
}

// Reset breaks all connections of a machine and closes its ports, as the exit of a process does.
func (n *Network) Reset(machine netip.Addr) {
	n.mu.Lock()
	var concerned []*stream
	for s := range n.streams {
		if s.from.Addr() == machine || s.to.Addr() == machine {
			concerned = append(concerned, s)
		}
	}
	var ports []interface{ Close() error }
	for address, l := range n.listeners {
		if address.Addr() == machine {
			ports = append(ports, l)
		}
	}
	for address, s := range n.sockets {
		if address.Addr() == machine {
			ports = append(ports, s)
		}
	}
	n.mu.Unlock()
	for _, port := range ports {
		_ = port.Close()
	}
	for _, s := range concerned {
		s.fail(syscall.ECONNRESET)
	}
}

// listen opens a TCP port of a machine.
func (n *Network) listen(machine netip.Addr, address string) (net.Listener, error) {
	at, err := portOf(machine, address)
	if err != nil {
		return nil, err
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.listeners[at] != nil {
		return nil, fmt.Errorf("listen on %s: %w", at, syscall.EADDRINUSE)
	}
	l := &listener{network: n, at: at, conns: make(chan *conn, 128), closed: make(chan struct{})}
	n.listeners[at] = l
	return l, nil
}

// portOf combines a machine's address with the port of "[IP]:PORT".
func portOf(machine netip.Addr, address string) (netip.AddrPort, error) {
	_, port, err := net.SplitHostPort(address)
	if err != nil {
		return netip.AddrPort{}, err
	}
	return netip.ParseAddrPort(net.JoinHostPort(machine.String(), port))
}

// dial connects a machine to a TCP port.
func (n *Network) dial(ctx context.Context, from netip.Addr, address string) (net.Conn, error) {
	to, err := netip.ParseAddrPort(address)
	if err != nil {
		return nil, err
	}
	for {
		if err := n.awaitResumed(ctx, from); err != nil {
			return nil, fmt.Errorf("dial %s: %w", to, err)
		}
		n.mu.Lock()
		l, delay := n.listeners[to], n.delay(from, to.Addr())
		blocked := n.blockage(from, to.Addr()) != unblocked || n.blockage(to.Addr(), from) != unblocked
		n.mu.Unlock()
		if !blocked {
			if err := sleep.For(ctx, 2*delay); err != nil {
				return nil, err
			}
			if l == nil {
				return nil, fmt.Errorf("dial %s: %w", to, syscall.ECONNREFUSED)
			}
			return l.connect(ctx, from)
		}
		if err := sleep.For(ctx, time.Second); err != nil { // the SYN is retransmitted
			return nil, fmt.Errorf("dial %s: %w", to, err)
		}
	}
}

// listener is an open TCP port.
type listener struct {
	network *Network
	at      netip.AddrPort
	conns   chan *conn
	closed  chan struct{}
	once    sync.Once
}

func (l *listener) connect(ctx context.Context, from netip.Addr) (net.Conn, error) {
	here := l.network.ephemeral(from)
	forth, back := l.network.streamPair(here, l.at)
	there := &conn{in: forth, out: back, local: l.at, remote: here, cpu: l.network.cpu(l.at.Addr())}
	select {
	case l.conns <- there:
		return &conn{in: back, out: forth, local: here, remote: l.at, cpu: l.network.cpu(from)}, nil
	case <-l.closed:
	case <-ctx.Done():
	}
	forth.fail(net.ErrClosed)
	back.fail(net.ErrClosed)
	return nil, fmt.Errorf("dial %s: %w", l.at, syscall.ECONNREFUSED)
}

// ephemeral draws a port for the client's side; it need not be unique.
func (n *Network) ephemeral(machine netip.Addr) netip.AddrPort {
	n.mu.Lock()
	defer n.mu.Unlock()
	return netip.AddrPortFrom(machine, uint16(32768+n.rng.IntN(28000)))
}

// Accept implements net.Listener.
func (l *listener) Accept() (net.Conn, error) {
	select {
	case c := <-l.conns:
		return c, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

// Close implements net.Listener.
func (l *listener) Close() error {
	l.once.Do(func() {
		l.network.mu.Lock()
		if l.network.listeners[l.at] == l {
			delete(l.network.listeners, l.at)
		}
		l.network.mu.Unlock()
		close(l.closed)
		for {
			select {
			case c := <-l.conns:
				_ = c.Close()
			default:
				return
			}
		}
	})
	return nil
}

// Addr implements net.Listener.
func (l *listener) Addr() net.Addr { return net.TCPAddrFromAddrPort(l.at) }

// listenPacket opens a UDP port of a machine.
func (n *Network) listenPacket(machine netip.Addr, address string) (net.PacketConn, error) {
	at, err := portOf(machine, address)
	if err != nil {
		return nil, err
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.sockets[at] != nil {
		return nil, fmt.Errorf("listen on %s: %w", at, syscall.EADDRINUSE)
	}
	s := &socket{network: n, at: at, packets: make(chan packet, 1024), closed: make(chan struct{})}
	n.sockets[at] = s
	return s, nil
}

// socket is an open UDP port.
type socket struct {
	network *Network
	at      netip.AddrPort
	packets chan packet
	closed  chan struct{}
	once    sync.Once
}

type packet struct {
	data []byte
	from netip.AddrPort
}

// ReadFrom implements net.PacketConn.
func (s *socket) ReadFrom(b []byte) (int, net.Addr, error) {
	select {
	case p := <-s.packets:
		s.network.cpu(s.at.Addr()).work(messageCost, nil)
		return copy(b, p.data), net.UDPAddrFromAddrPort(p.from), nil
	case <-s.closed:
		return 0, nil, net.ErrClosed
	}
}

// WriteTo implements net.PacketConn. The sender does not learn whether a packet arrives.
func (s *socket) WriteTo(b []byte, to net.Addr) (int, error) {
	udp, ok := to.(*net.UDPAddr)
	if !ok {
		return 0, errors.New("a packet needs a UDP address")
	}
	for _, delay := range s.network.deliveries(s.at.Addr(), udp.AddrPort().Addr().Unmap()) {
		p := packet{data: append([]byte(nil), b...), from: s.at}
		time.AfterFunc(delay, func() { s.network.deliver(p, udp.AddrPort()) })
	}
	return len(b), nil
}

// deliveries returns the delay of each delivery of a packet: none if it is lost, and two if it is duplicated.
func (n *Network) deliveries(from, to netip.Addr) []time.Duration {
	n.mu.Lock()
	defer n.mu.Unlock()
	w := n.weather
	if n.blockage(from, to) != unblocked || n.rng.Float64() < n.loss(from, to) {
		return nil
	}
	copies := 1
	if n.rng.Float64() < w.Double {
		copies = 2
	}
	var delays []time.Duration
	for range copies {
		delay := n.delay(from, to)
		if w.Jitter > 0 {
			delay += time.Duration(n.rng.Int64N(int64(w.Jitter)))
		}
		delays = append(delays, delay)
	}
	return delays
}

func (n *Network) deliver(p packet, to netip.AddrPort) {
	to = netip.AddrPortFrom(to.Addr().Unmap(), to.Port())
	n.mu.Lock()
	s := n.sockets[to]
	if n.blockage(p.from.Addr(), to.Addr()) != unblocked {
		s = nil
	}
	n.mu.Unlock()
	if s == nil {
		return
	}
	select {
	case s.packets <- p:
	default: // the socket's buffer is full
	}
}

// Close implements net.PacketConn.
func (s *socket) Close() error {
	s.once.Do(func() {
		s.network.mu.Lock()
		if s.network.sockets[s.at] == s {
			delete(s.network.sockets, s.at)
		}
		s.network.mu.Unlock()
		close(s.closed)
	})
	return nil
}

// LocalAddr implements net.PacketConn.
func (s *socket) LocalAddr() net.Addr { return net.UDPAddrFromAddrPort(s.at) }

// SetDeadline implements net.PacketConn; gossip does not use it.
func (s *socket) SetDeadline(time.Time) error { return nil }

// SetReadDeadline implements net.PacketConn; gossip does not use it.
func (s *socket) SetReadDeadline(time.Time) error { return nil }

// SetWriteDeadline implements net.PacketConn; gossip does not use it.
func (s *socket) SetWriteDeadline(time.Time) error { return nil }
