package sockholder

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"runtime/debug"
	"strconv"
	"sync"
	"time"

	"shoal/mesh/announce"
	"shoal/mesh/dns"
)

// DefaultLimit is how long a port is kept open for a peer that is away.
const DefaultLimit = time.Minute

// StandIn stands in for a peer.
type StandIn struct {
	// Socket is where the peer finds it, see the function of that name.
	Socket string
	// Names is the file of the peer's name server.
	Names string
	// Vouch tells the other peers that this host lives, until ctx ends; it may be nil.
	Vouch func(ctx context.Context)
	// LeaseAge is the age of the node's lease. If it is set, the stand-in also vouches for a peer that is stalled.
	LeaseAge func() (age time.Duration, known bool)
	// Limit is how long the port is kept open without a peer; 0 is DefaultLimit.
	Limit time.Duration
	Log   *slog.Logger

	mu     sync.Mutex
	held   map[string]socket
	tunnel carried
	peer   *net.UnixConn // the one that is there, nil while it is away
	names  bool          // whether it answers for names itself
	// What is done in its place.
	door   *door       // nil while no client waits
	over   *time.Timer // closes the port
	answer *dns.Server // nil while the peer answers
	silent func()      // ends Vouch; nil while the peer renews its lease
	// vouching is closed when the last call of Vouch has returned.
	vouching chan struct{}
	probe    probe
}

// socket is one that is held, with the address it listens at.
type socket struct {
	descriptor
	address string
}

// Run stands in until ctx ends.
func (s *StandIn) Run(ctx context.Context) error {
	if s.Limit == 0 {
		s.Limit = DefaultLimit
	}
	s.held, s.door = map[string]socket{}, newDoor()
	if err := os.Remove(s.Socket); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	listener, err := net.ListenUnix("unixpacket", &net.UnixAddr{Name: s.Socket, Net: "unixpacket"})
	if err != nil {
		return fmt.Errorf("listen for the peer: %w", err)
	}
	defer context.AfterFunc(ctx, func() { listener.Close() })()
	defer s.end()
	if s.LeaseAge != nil && s.Vouch != nil {
		go s.watchStalls(ctx)
	}
	for {
		conn, err := listener.AcceptUnix()
		if err != nil {
			if ctx.Err() != nil {
				return nil
			}
			return err
		}
		go s.attend(conn)
	}
}

// attend listens to a peer until it has gone.
func (s *StandIn) attend(conn *net.UnixConn) {
	defer conn.Close()
	for {
		m, with, err := receive(conn)
		s.mu.Lock()
		if err != nil {
			with.close()
			if s.peer == conn {
				s.setPeer(nil)
				s.begin()
			}
			s.mu.Unlock()
			return
		}
		if m.Returns && s.peer != conn {
			if s.peer != nil {
				s.peer.Close() // there is one peer: what is left of the former does not count
			}
			s.setPeer(conn)
		}
		switch {
		case s.peer == conn:
			s.take(conn, m, with)
		case m.Tunnel != nil:
			s.aboutTunnel(conn, m, with)
			with.close()
		case m.Yields != 0:
			s.yield(conn, m)
			fallthrough
		default:
			with.close()
		}
		s.mu.Unlock()
	}
}

func (s *StandIn) setPeer(conn *net.UnixConn) {
	s.peer = conn
	s.names = false
	s.probe = probe{}
}

// take does what a message of the peer asks for.
func (s *StandIn) take(conn *net.UnixConn, m message, with descriptor) {
	defer func() { with.close() }()
	switch {
	case m.Returns:
		if err := s.giveBack(conn); err != nil {
			s.Log.Warn("the peer did not take back all held sockets", "error", err)
		}
	case m.Guest && with != none:
		guest, err := with.conn()
		if tcp, ok := guest.(*net.TCPConn); ok && err == nil && !s.door.offer(tcp) {
			turnAway(tcp)
		}
	case m.Holds != "" && with != none:
		if before, ok := s.held[m.Holds]; ok {
			before.close()
		}
		s.held[m.Holds], with = socket{with, m.Address}, none
	case m.Forget:
		s.forget()
	case m.Names != nil:
		if s.names = *m.Names; s.names {
			s.endNames()
		} else {
			s.beginNames()
		}
	case m.Pong:
		s.resumed(conn)
	case m.Renews != nil:
		s.probe.supported = m.Pongs
		if *m.Renews {
			s.endVouching()
		}
	}
}

// vouch begins to speak for the host, unless that goes on already: a peer that has come back and ended again has renewed nothing.
func (s *StandIn) vouch() {
	if s.Vouch == nil || s.silent != nil {
		return
	}
	ctx, cancel := context.WithCancel(context.Background())
	s.silent = cancel
	done := make(chan struct{})
	s.vouching = done
	go func() {
		defer close(done)
		s.Vouch(ctx)
	}()
}

func (s *StandIn) endVouching() {
	if s.silent != nil {
		s.silent()
		s.silent = nil
	}
}

// giveBack sends the peer copies of all that is held, and the clients that wait for it.
func (s *StandIn) giveBack(conn *net.UnixConn) error {
	guests := s.door.close()
	s.door = newDoor()
	if s.over != nil {
		s.over.Stop()
	}
	var failed error
	for name, held := range s.held {
		failed = errors.Join(failed, send(conn, message{Holds: name, Address: held.address}, held.descriptor))
	}
	for _, guest := range guests {
		copied, err := duplicate(guest)
		if err == nil {
			err = send(conn, message{Guest: true}, copied)
			copied.close()
		}
		failed = errors.Join(failed, err, guest.Close())
	}
	return errors.Join(failed, send(conn, message{End: true}, none))
}

// begin does what is to be done for a peer that is away.
func (s *StandIn) begin() {
	s.Log.Info("the peer is down: holding its port open and serving DNS", "limit", s.Limit)
	s.beginNames()
	s.vouch()
	if err := announce.WithdrawAPI(); err != nil {
		s.Log.Error("this host may still announce the API address although its peer is down", "error", err)
	}
	held, ok := s.held[port]
	if !ok {
		return
	}
	listener, err := held.listener()
	if err != nil {
		s.Log.Error("connections are not accepted while the peer is down", "error", err)
		return
	}
	s.door.open(listener)
	awaited := s.door
	s.over = time.AfterFunc(s.Limit, func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		if s.door == awaited && s.peer == nil {
			s.Log.Warn("the peer has not come back: its port is closed")
			s.closePort()
		}
	})
}

// closePort turns everybody away who waits, and who comes.
func (s *StandIn) closePort() {
	for _, guest := range s.door.close() {
		turnAway(guest)
	}
	s.door = newDoor()
	if held, ok := s.held[port]; ok {
		held.close()
		delete(s.held, port)
	}
}

// beginNames answers by what the peer has written down. Without sockets, which only a peer opens, there is nothing to do.
func (s *StandIn) beginNames() {
	udp, ok := s.held[namesUDP]
	tcp, too := s.held[namesTCP]
	if s.answer != nil || !ok || !too {
		return
	}
	at, err := netip.ParseAddrPort(udp.address)
	if err == nil {
		s.answer, err = dns.Open(context.Background(), dns.Config{
			Listen: []netip.AddrPort{at}, File: s.Names, Logger: s.Log,
			Sockets: func(netip.AddrPort) (net.PacketConn, net.Listener, error) {
				return nameSockets(udp.descriptor, tcp.descriptor)
			},
		})
	}
	if err != nil {
		s.Log.Error("DNS will not be served while the peer restarts", "error", err)
	}
}

func (s *StandIn) endNames() {
	if s.answer == nil {
		return
	}
	if err := s.answer.Close(); err != nil {
		s.Log.Warn("the DNS server did not shut down cleanly", "error", err)
	}
	s.answer = nil
	debug.FreeOSMemory() // the names may have been many
}

func nameSockets(udp, tcp descriptor) (net.PacketConn, net.Listener, error) {
	packets, err := udp.packets()
	if err != nil {
		return nil, nil, err
	}
	streams, err := tcp.listener()
	if err != nil {
		packets.Close()
		return nil, nil, err
	}
	return packets, streams, nil
}

// yield closes what is held at a port for a peer that is away.
func (s *StandIn) yield(conn *net.UnixConn, m message) {
	own, err := network()
	if err == nil && own == m.Network && s.peer == nil {
		for _, held := range s.held {
			if _, number, err := net.SplitHostPort(held.address); err == nil && number == strconv.Itoa(m.Yields) {
				s.Log.Info("another peer on this host needs the port of the peer that is down", "port", m.Yields)
				s.forget()
				break
			}
		}
	}
	_ = send(conn, message{End: true}, none) // who has gone needs none
}

// end lets go of everything.
func (s *StandIn) end() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.tunnel.end() // before the peer hears of it, and goes on with it
	if s.peer != nil {
		s.peer.Close()
		s.peer = nil
	}
	s.forget()
}

func (s *StandIn) forget() {
	if s.over != nil {
		s.over.Stop()
	}
	s.endVouching()
	s.endNames()
	s.tunnel.end()
	s.closePort()
	for name, held := range s.held {
		held.close()
		delete(s.held, name)
	}
}
