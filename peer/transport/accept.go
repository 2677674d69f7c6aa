package transport

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"shoal/peer/pki"
)

const (
	// queueLength is how many connections may wait for a service's Accept. The API's queue is longer, because clients connect while the peer is still
	// starting.
	queueLength, apiQueueLength = 128, 1024
	// queueWait is how long a connection waits for space in a full queue before it is dropped.
	queueWait = 2 * time.Second
)

// Run accepts connections until ctx is canceled. It then closes the port, every listener, and every connection that is still in its handshake. It
// returns an error only if the port itself fails.
func (l *Link) Run(ctx context.Context) error {
	stop := context.AfterFunc(ctx, l.Close)
	defer stop()
	defer l.Close()
	var pending sync.WaitGroup
	defer pending.Wait()
	// Deferred last, so that open handshakes are canceled before the wait.
	handshakes, cancel := context.WithCancel(ctx)
	defer cancel()
	for {
		conn, err := l.tcp.Accept()
		if err != nil {
			if errors.Is(err, net.ErrClosed) {
				return nil
			}
			// The process is out of file descriptors, or a connection was aborted in the backlog.
			l.config.Logger.Warn("accept", "address", l.tcp.Addr(), "error", err)
			select {
			case <-ctx.Done():
				return nil
			case <-time.After(50 * time.Millisecond):
			}
			continue
		}
		if tcp, ok := conn.(*net.TCPConn); ok {
			_ = tcp.SetKeepAliveConfig(keepAlive()) // fails only on a closed connection
		}
		source := sourceOf(conn)
		if !l.slots.take(source) {
			_ = conn.Close()
			continue
		}
		pending.Go(func() {
			defer l.slots.release(source)
			l.dispatch(handshakes, conn)
		})
	}
}

// Take serves a connection that did not arrive through the port. It returns when the handshake has finished.
func (l *Link) Take(ctx context.Context, conn net.Conn) { l.dispatch(ctx, conn) }

// Close closes the port and every listener. Connections that a service has already accepted stay open.
func (l *Link) Close() {
	l.closeOnce.Do(func() {
		close(l.closed)
		_ = l.tcp.Close()
		_ = l.api.Close()
		l.mu.Lock()
		services := l.services
		l.services = map[string]*queue{}
		l.mu.Unlock()
		for _, q := range services {
			_ = q.Close()
		}
	})
}

func sourceOf(conn net.Conn) netip.Addr {
	if tcp, ok := conn.RemoteAddr().(*net.TCPAddr); ok {
		return tcp.AddrPort().Addr().Unmap()
	}
	return netip.Addr{}
}

// dispatch completes the handshake and passes the connection to its service. Any failure is the client's fault, and only closes the connection.
func (l *Link) dispatch(ctx context.Context, raw net.Conn) {
	ctx, cancel := context.WithTimeout(ctx, l.config.HandshakeTimeout)
	defer cancel()
	if l.park(ctx, raw) {
		return
	}
	if l.config.Identity.Guest() {
		if raw = l.divertToRelay(ctx, raw); raw == nil {
			return
		}
	}
	permit := &admission{link: l, conn: raw, source: sourceOf(raw)}
	defer permit.end()
	conn := tls.Server(failFastConn{Conn: raw, admission: permit}, &tls.Config{
		MinVersion:         tls.VersionTLS13,
		GetConfigForClient: func(hello *tls.ClientHelloInfo) (*tls.Config, error) { return l.configFor(hello, raw, permit) },
	})
	if err := conn.HandshakeContext(ctx); err != nil {
		_ = raw.Close()
		l.config.Logger.Debug("handshake", "from", raw.RemoteAddr(), "error", err)
		return
	}
	if err := l.deliver(conn); err != nil {
		_ = conn.Close()
		l.config.Logger.Debug("connection dropped", "from", raw.RemoteAddr(), "error", err)
	}
}

// configFor selects the TLS configuration by the first peer service in the client's ALPN list. A client that names none is an API client.
func (l *Link) configFor(hello *tls.ClientHelloInfo, from net.Conn, permit *admission) (*tls.Config, error) {
	for _, protocol := range hello.SupportedProtos {
		if !strings.HasPrefix(protocol, servicePrefix) {
			continue
		}
		q := l.service(protocol)
		if q == nil {
			// This causes the alert no_application_protocol, which the client's Dial returns as ErrNoService.
			return &tls.Config{MinVersion: tls.VersionTLS13, NextProtos: []string{"-"}, GetCertificate: l.config.Identity.GetCertificate}, nil
		}
		if err := permit.await(hello.Context(), protocol); err != nil {
			return nil, err
		}
		return l.serviceConfig(protocol, q.callers), nil
	}
	if l.api.refusing.Load() || l.api.leaving.Load() && !canPark(from) {
		// A client whose handshake fails has sent no request, so it can safely retry with another peer.
		return nil, errNoAPI
	}
	if err := permit.await(hello.Context(), "h2"); err != nil {
		return nil, err
	}
	return l.apiConfig(), nil
}

var errNoAPI = errors.New("this peer does not serve the API")

// deliver puts a connection into the queue of its service.
func (l *Link) deliver(conn *tls.Conn) error {
	state := conn.ConnectionState()
	service := state.NegotiatedProtocol
	if !strings.HasPrefix(service, servicePrefix) {
		return l.api.put(conn)
	}
	q := l.service(service)
	if q == nil {
		return fmt.Errorf("%s was withdrawn", service)
	}
	accepted := &Conn{Conn: conn, service: service, link: l}
	if len(state.PeerCertificates) > 0 {
		peer, err := pki.ParsePeer(state.PeerCertificates[0]) // verified during the handshake
		if err != nil {
			return err
		}
		if err := l.config.RefuseService(peer.PeerID, service); err != nil {
			return err
		}
		accepted.peer = peer
	}
	if accepted.Guest() && q.callers == TrustedAndGuests {
		if err := l.admitGuest(accepted); err != nil {
			return err
		}
	}
	l.track(accepted)
	if err := q.put(accepted); err != nil {
		_ = accepted.Close()
		return err
	}
	return nil
}

// queue is the net.Listener of one service.
type queue struct {
	address net.Addr
	callers Callers
	onClose func()
	conns   chan net.Conn
	closed  chan struct{}
	once    sync.Once

	refusing, leaving atomic.Bool
}

func newQueue(address net.Addr, length int, onClose func()) *queue {
	return &queue{address: address, onClose: onClose, conns: make(chan net.Conn, length), closed: make(chan struct{})}
}

func (q *queue) put(conn net.Conn) error {
	select {
	case <-q.closed:
		return net.ErrClosed
	default:
	}
	timer := time.NewTimer(queueWait)
	defer timer.Stop()
	select {
	case q.conns <- conn:
		select {
		case <-q.closed: // Close may have drained the queue before the send
			q.drain()
		default:
		}
		return nil
	case <-q.closed:
		return net.ErrClosed
	case <-timer.C:
		return errors.New("no listener accepts the connection")
	}
}

func (q *queue) Accept() (net.Conn, error) {
	select {
	case <-q.closed:
		return nil, net.ErrClosed
	default:
	}
	select {
	case conn := <-q.conns:
		return conn, nil
	case <-q.closed:
		return nil, net.ErrClosed
	}
}

// Refuse fails all further handshakes, on a peer that serves no API. It affects only the API's listener.
func (q *queue) Refuse() { q.refusing.Store(true) }

// Leave parks all further connections for the next peer process on this host. Connections that are already queued are still accepted. It affects only
// the API's listener.
func (q *queue) Leave() { q.leaving.Store(true) }

// Close withdraws the service and closes the queued connections.
func (q *queue) Close() error {
	q.Leave()
	q.once.Do(func() {
		close(q.closed)
		q.onClose()
		q.drain()
	})
	return nil
}

func (q *queue) drain() {
	for {
		select {
		case conn := <-q.conns:
			_ = conn.Close()
		default:
			return
		}
	}
}

func (q *queue) Addr() net.Addr { return q.address }
