package gateway

import (
	"crypto/tls"
	"errors"
	"net"
	"sync"
	"syscall"
	"time"

	"shoal/mesh/gateway/table"
)

// reception accepts the TCP connections of an address. It applies the connection limit and reads PROXY headers. It serves TCP and TLS streams itself,
// and is the net.Listener from which net/http gets all other connections.
type reception struct {
	bind     *bind
	listener net.Listener
	ready    chan net.Conn
	once     sync.Once
	closed   chan struct{}
}

func newReception(b *bind) *reception {
	return &reception{bind: b, listener: b.listener, ready: make(chan net.Conn), closed: make(chan struct{})}
}

// run accepts connections until the listener fails. It never waits for a client.
func (r *reception) run() error {
	for {
		socket, err := accepted(r.listener)
		if err != nil {
			return err
		}
		slot := r.bind.gateway.connections.acquire()
		if slot == nil {
			_ = socket.SetLinger(0) // a reset leaves no state in the kernel; on error the close is orderly
			socket.Close()
			continue
		}
		conn := newClientConn(socket, slot)
		conn.plainHTTP = r.bind.kind == plainHTTP
		slot.evictWith(func() { conn.Close() })
		s := r.bind.site.Load()
		proxied := s.plane.expectsProxyHeader(conn)
		if !proxied && s.kind != stream { // on a TCP port, the header may be for the backend
			conn.unlisted = r.bind.gateway
		}
		if proxied || s.streams || s.kind == stream {
			go r.dispatch(conn, proxied)
		} else {
			r.hand(conn)
		}
	}
}

// accepted accepts a connection. It retries after temporary errors, such as a lack of file descriptors.
func accepted(l net.Listener) (*net.TCPConn, error) {
	for {
		conn, err := l.Accept()
		if errors.Is(err, syscall.EMFILE) || errors.Is(err, syscall.ENFILE) || errors.Is(err, syscall.ECONNABORTED) ||
			errors.Is(err, syscall.ENOBUFS) || errors.Is(err, syscall.ENOMEM) {
			time.Sleep(20 * time.Millisecond)
			continue
		}
		socket, _ := conn.(*net.TCPConn)
		return socket, err
	}
}

func (r *reception) hand(conn net.Conn) {
	select {
	case r.ready <- conn:
	case <-r.closed:
		conn.Close()
	}
}

// dispatch reads as much of a connection as it needs to choose a listener.
func (r *reception) dispatch(conn *clientConn, proxied bool) {
	if proxied {
		if err := conn.readProxyHeader(); err != nil {
			r.bind.gateway.noteProxyError(conn, err)
			conn.Close()
			return
		}
	}
	switch s := r.bind.site.Load(); {
	case s.kind == stream:
		s.carry(conn, s.listeners.rest, "")
	case s.streams:
		r.dispatchByName(conn)
	default:
		r.hand(conn)
	}
}

// dispatchByName reads the ClientHello and dispatches the connection by its server name.
func (r *reception) dispatchByName(conn *clientConn) {
	name, err := conn.serverName()
	if err != nil {
		conn.Close()
		return
	}
	name = hostname(name)
	s := r.bind.site.Load()
	switch l := s.listeners.find(name); {
	case l == nil:
		conn.Close()
	case l.protocol != table.TLS:
		r.hand(conn)
	case l.tls == nil:
		s.carry(conn, l, name)
	default:
		s.carry(tls.Server(conn, l.tls), l, name)
	}
}

// Accept returns the next HTTP or HTTPS connection.
func (r *reception) Accept() (net.Conn, error) {
	select {
	case conn := <-r.ready:
		return conn, nil
	case <-r.closed:
		return nil, net.ErrClosed
	}
}

// Close ends Accept. The bind closes the socket.
func (r *reception) Close() error {
	r.once.Do(func() { close(r.closed) })
	return nil
}

// Addr returns the listening address.
func (r *reception) Addr() net.Addr { return r.listener.Addr() }
