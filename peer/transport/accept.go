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
	// queueLength is how many accepted connections wait for a service's Accept, apiQueueLength how many for the API's: while a peer starts, clients
	// come before it serves.
	queueLength, apiQueueLength = 128, 1024
	// queueWait is how long one waits for room in that queue before it is dropped.
	queueWait = 2 * time.Second
)

// Run accepts until ctx ends, then closes the port, every listener and every
// connection still in its handshake. It returns an error only when the port
// itself fails.
func (l *Link) Run(ctx context.Context) error {
	stop := context.AfterFunc(ctx, l.Close)
	defer stop()
	defer l.Close()
	var pending sync.WaitGroup
	defer pending.Wait()
	// Cancelled before the wait, so that open handshakes do not hold it up.
	handshakes, cancel := context.WithCancel(ctx)
	defer cancel()
	for {
		conn, err := l.tcp.Accept()
		if err != nil {
			if errors.Is(err, net.ErrClosed) {
				return nil
			}
			// Out of file descriptors, or a connection that died in the queue.
			l.config.Logger.Warn("accept", "address", l.tcp.Addr(), "error", err)
			select {
			case <-ctx.Done():
				return nil
			case <-time.After(50 * time.Millisecond):
			}
			continue
		}
		if tcp, ok := conn.(*net.TCPConn); ok {
			_ = tcp.SetKeepAliveConfig(keepAlive()) // a connection that has just ended has none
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

// Take serves a connection that reached this peer in another way than through the port. It returns when the handshake is over.
func (l *Link) Take(ctx context.Context, conn net.Conn) { l.dispatch(ctx, conn) }

// Close closes the port and every listener. Connections already handed over
// belong to those who accepted them.
func (l *Link) Close() {
	l.closeOne.Do(func() {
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

// dispatch finishes the handshake and hands the connection to its service.
// Whatever goes wrong here is the caller's doing: the connection is closed and
// nothing else happens.
func (l *Link) dispatch(ctx context.Context, raw net.Conn) {
	ctx, cancel := context.WithTimeout(ctx, l.config.HandshakeTimeout)
	defer cancel()
	if l.leave(ctx, raw) {
		return
	}
	if l.config.Identity.Guest() {
		if raw = l.setAside(ctx, raw); raw == nil {
			return
		}
	}
	turn := &admission{link: l, conn: raw, source: sourceOf(raw)}
	defer turn.end()
	conn := tls.Server(wholeConn{Conn: raw, admission: turn}, &tls.Config{
		MinVersion:         tls.VersionTLS13,
		GetConfigForClient: func(hello *tls.ClientHelloInfo) (*tls.Config, error) { return l.configFor(hello, raw, turn) },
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

// configFor chooses the rules by the protocol the client asks for first. A
// client that names none is a plain HTTPS client.
func (l *Link) configFor(hello *tls.ClientHelloInfo, from net.Conn, turn *admission) (*tls.Config, error) {
	for _, protocol := range hello.SupportedProtos {
		if !strings.HasPrefix(protocol, servicePrefix) {
			continue
		}
		q := l.service(protocol)
		if q == nil {
			// Answered with the alert no_application_protocol, which Dial
			// on the other side turns into ErrNoService.
			return &tls.Config{MinVersion: tls.VersionTLS13, NextProtos: []string{"-"}, GetCertificate: l.config.Identity.GetCertificate}, nil
		}
		if err := turn.await(hello.Context(), protocol); err != nil {
			return nil, err
		}
		return l.serviceConfig(protocol, q.callers), nil
	}
	if l.api.refusing.Load() || l.api.leaving.Load() && !canWait(from) {
		// A client whose handshake fails has sent nothing yet, so it can ask another peer without harm.
		return nil, errNoAPI
	}
	if err := turn.await(hello.Context(), "h2"); err != nil {
		return nil, err
	}
	return l.apiConfig(), nil
}

var errNoAPI = errors.New("this peer does not serve the API")

// deliver hands the connection to its service.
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
		accepted.peer = peer
	}
	if accepted.Guest() && q.callers == TrustedAndGuests {
		if err := l.admitGuest(accepted); err != nil {
			return err
		}
	}
	l.note(accepted)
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
		case <-q.closed: // closed meanwhile: its Close may have looked before we put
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

// Refuse lets no further connection in: this peer has no API. Only the API's listener heeds it.
func (q *queue) Refuse() { q.refusing.Store(true) }

// Leave leaves all further connections to the next peer on this host, while those that are in already are still accepted. Only the API's listener
// heeds it.
func (q *queue) Leave() { q.leaving.Store(true) }

// Close withdraws the listener and drops the connections nobody accepted.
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
