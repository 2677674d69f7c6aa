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

// DefaultLimit is how long the port stays open while the peer is down.
const DefaultLimit = time.Minute

// StandIn is the socket holder of one peer.
type StandIn struct {
	// Socket is the path at which the holder listens for the peer. See [Socket].
	Socket string
	// Names is the file in which the peer's DNS server saves its records.
	Names string
	// Vouch reports to the other peers that this host is alive, until ctx is done. It may be nil.
	Vouch func(ctx context.Context)
	// LeaseAge returns the age of the node's lease. If it is set, the holder also vouches for a peer that is stalled.
	LeaseAge func() (age time.Duration, known bool)
	// Limit is how long the port is kept open without a peer; 0 is DefaultLimit.
	Limit time.Duration
	Log   *slog.Logger

	mu        sync.Mutex
	held      map[string]socket
	tunnel    carried
	peer      *net.UnixConn // nil while the peer is down
	servesDNS bool          // whether the peer serves DNS itself
	// The services that run in the peer's place.
	backlog   *backlog    // the clients that wait for the peer
	portTimer *time.Timer // closes the port after Limit
	dnsServer *dns.Server // nil while the peer serves DNS
	stopVouch func()      // cancels Vouch; nil while the peer renews its lease
	stopPool  func()      // ends watchPool; nil while the peer runs
	// vouching is closed when the last call of Vouch has returned.
	vouching chan struct{}
	probe    probe
}

// socket is a held socket and its listen address.
type socket struct {
	descriptor
	address string
}

// Run serves peers until ctx is done, and then closes everything that it holds.
func (s *StandIn) Run(ctx context.Context) error {
	if s.Limit == 0 {
		s.Limit = DefaultLimit
	}
	s.held = map[string]socket{}
	s.backlog = newBacklog()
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
		go s.serveConn(conn)
	}
}

// serveConn handles the messages of one connection until it closes.
func (s *StandIn) serveConn(conn *net.UnixConn) {
	defer conn.Close()
	for {
		m, with, err := receive(conn)
		s.mu.Lock()
		if err != nil {
			with.close()
			if s.peer == conn {
				s.setPeer(nil)
				s.takeOver()
			}
			s.mu.Unlock()
			return
		}
		if m.Returns && s.peer != conn {
			if s.peer != nil {
				s.peer.Close() // there is only one peer, so the previous connection is stale
			}
			s.setPeer(conn)
		}
		switch {
		case s.peer == conn:
			s.handle(conn, m, with)
		case m.Tunnel != nil:
			s.handleTunnel(conn, m, with)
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
	s.servesDNS = false
	s.probe = probe{}
	s.endPoolWatch()
}

// handle handles a message from the current peer, and takes ownership of its descriptor. s.mu is held.
func (s *StandIn) handle(conn *net.UnixConn, m message, with descriptor) {
	defer func() { with.close() }()
	switch {
	case m.Returns:
		if err := s.giveBack(conn); err != nil {
			s.Log.Warn("the peer did not take back all held sockets", "error", err)
		}
	case m.Guest && with != none:
		client, err := with.conn()
		if tcp, ok := client.(*net.TCPConn); ok && err == nil && !s.backlog.offer(tcp) {
			resetConn(tcp)
		}
	case m.Holds != "" && with != none:
		if before, ok := s.held[m.Holds]; ok {
			before.close()
		}
		s.held[m.Holds] = socket{with, m.Address}
		with = none // keeps the deferred call from closing it
	case m.Names != nil:
		s.servesDNS = *m.Names
		if !s.servesDNS {
			s.startDNS()
		} else if s.dnsServer != nil {
			s.stopDNS()
			// The records may have been large. After a stall they are left to the next collection, because the host may lack CPU.
			debug.FreeOSMemory()
		}
	case m.Pong:
		s.resumed(conn)
	case m.Renews != nil:
		s.probe.armed = true
		if *m.Renews {
			s.endVouching()
		}
	}
}

// vouch starts vouching for the host, unless that is already running: a peer may restart and exit again without renewing its lease.
func (s *StandIn) vouch() {
	if s.Vouch == nil || s.stopVouch != nil {
		return
	}
	ctx, cancel := context.WithCancel(context.Background())
	s.stopVouch = cancel
	done := make(chan struct{})
	s.vouching = done
	go func() {
		defer close(done)
		s.Vouch(ctx)
	}()
}

func (s *StandIn) endVouching() {
	if s.stopVouch != nil {
		s.stopVouch()
		s.stopVouch = nil
	}
}

// giveBack sends the peer duplicates of all held sockets, and the waiting client connections.
func (s *StandIn) giveBack(conn *net.UnixConn) error {
	clients := s.backlog.close()
	s.backlog = newBacklog()
	if s.portTimer != nil {
		s.portTimer.Stop()
	}
	var failed error
	for name, held := range s.held {
		failed = errors.Join(failed, send(conn, message{Holds: name, Address: held.address}, held.descriptor))
	}
	for _, client := range clients {
		copied, err := duplicate(client)
		if err == nil {
			err = send(conn, message{Guest: true}, copied)
			copied.close()
		}
		failed = errors.Join(failed, err, client.Close())
	}
	return errors.Join(failed, send(conn, message{End: true}, none))
}

// takeOver takes over from a peer that has exited: it serves DNS, vouches, withdraws the API address and accepts connections. s.mu is held.
func (s *StandIn) takeOver() {
	s.Log.Info("the peer is down: holding its port open and serving DNS", "limit", s.Limit)
	s.startDNS()
	s.vouch()
	if err := announce.WithdrawAPI(); err != nil {
		s.Log.Error("this host may still announce the API address although its peer is down", "error", err)
	}
	s.watchPool()
	held, ok := s.held[port]
	if !ok {
		return
	}
	listener, err := held.listener()
	if err != nil {
		s.Log.Error("connections are not accepted while the peer is down", "error", err)
		return
	}
	s.backlog.open(listener)
	awaited := s.backlog
	s.portTimer = time.AfterFunc(s.Limit, func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		if s.backlog == awaited && s.peer == nil {
			s.Log.Warn("the peer has not come back: its port is closed")
			s.closePort()
		}
	})
}

// closePort resets the waiting connections and closes the held peer port.
func (s *StandIn) closePort() {
	for _, client := range s.backlog.close() {
		resetConn(client)
	}
	s.backlog = newBacklog()
	if held, ok := s.held[port]; ok {
		held.close()
		delete(s.held, port)
	}
}

// startDNS serves DNS from the records that the peer saved. It does nothing without the DNS sockets, which only a peer opens.
func (s *StandIn) startDNS() {
	udp, ok := s.held[namesUDP]
	tcp, too := s.held[namesTCP]
	if s.dnsServer != nil || !ok || !too {
		return
	}
	at, err := netip.ParseAddrPort(udp.address)
	if err == nil {
		s.dnsServer, err = dns.Open(context.Background(), dns.Config{
			Listen: []netip.AddrPort{at}, File: s.Names, Logger: s.Log,
			Sockets: func(netip.AddrPort) (net.PacketConn, net.Listener, error) {
				return dnsSockets(udp.descriptor, tcp.descriptor)
			},
		})
	}
	if err != nil {
		s.Log.Error("DNS will not be served while the peer restarts", "error", err)
	}
}

func (s *StandIn) stopDNS() {
	if s.dnsServer == nil {
		return
	}
	if err := s.dnsServer.Close(); err != nil {
		s.Log.Warn("the DNS server did not shut down cleanly", "error", err)
	}
	s.dnsServer = nil
}

func dnsSockets(udp, tcp descriptor) (net.PacketConn, net.Listener, error) {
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

// yield releases everything if another peer needs a port that is held for a peer that is down.
func (s *StandIn) yield(conn *net.UnixConn, m message) {
	own, err := netnsInode()
	if err == nil && own == m.Network && s.peer == nil {
		for _, held := range s.held {
			if _, number, err := net.SplitHostPort(held.address); err == nil && number == strconv.Itoa(m.Yields) {
				s.Log.Info("another peer on this host needs the port of the peer that is down", "port", m.Yields)
				s.forget()
				break
			}
		}
	}
	_ = send(conn, message{End: true}, none) // fails only if the requester has gone
}

// end releases everything when the holder stops.
func (s *StandIn) end() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.endPoolWatch()
	s.tunnel.end() // first, because the peer takes over the tunnel once its connection closes
	if s.peer != nil {
		s.peer.Close()
		s.peer = nil
	}
	s.forget()
}

func (s *StandIn) forget() {
	if s.portTimer != nil {
		s.portTimer.Stop()
	}
	s.endVouching()
	s.stopDNS()
	s.tunnel.end()
	s.closePort()
	for name, held := range s.held {
		held.close()
		delete(s.held, name)
	}
}
