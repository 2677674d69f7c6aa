package gateway

import (
	"context"
	"crypto/tls"
	"errors"
	"log/slog"
	"net"
	"syscall"
	"time"

	"github.com/quic-go/quic-go"
	"github.com/quic-go/quic-go/http3"
)

// quicLinger is how long a draining QUIC connection stays open after its last request. Closing it discards what is still unacknowledged.
const quicLinger = 5 * time.Second

var errRefused = errors.New("the gateway accepts no further connection")

// quicServer serves HTTP/3 on one UDP socket.
type quicServer struct {
	socket    *net.UDPConn
	transport *quic.Transport
	server    *http3.Server
	limit     *connLimit
	draining  context.Context // ends when the drain begins
	drain     context.CancelFunc
}

// openQUIC binds the UDP port, unless a predecessor still has it.
//
// Two sockets cannot share the port as they do for TCP: the kernel would give the successor some packets of the predecessor's connections. So the
// successor waits, and meanwhile the predecessor refuses new connections, whose clients use TCP.
func (b *bind) openQUIC() {
	socket, err := listenExclusively(b.address)
	if errors.Is(err, syscall.EADDRINUSE) && (b.awaitsPredecessor || isShared(b.address)) {
		b.awaitsPredecessor = true
		b.quicErr = nil
		return
	}
	b.awaitsPredecessor = false
	b.quicErr = err
	if err != nil {
		return
	}
	s := &quicServer{socket: socket, limit: b.gateway.connections}
	s.draining, s.drain = context.WithCancel(context.Background())
	s.transport = &quic.Transport{Conn: socket, ConnContext: s.admit, VerifySourceAddress: s.isCrowded}
	s.server = &http3.Server{
		Handler: b, ConnContext: s.established, MaxHeaderBytes: maxHeaders, ReadHeaderTimeout: headerTime, IdleTimeout: keepTime,
		Logger: slog.New(slog.DiscardHandler),
	}
	config := http3.ConfigureTLSConfig(&tls.Config{GetConfigForClient: b.config, MinVersion: tls.VersionTLS13})
	listener, err := s.transport.ListenEarly(config, &quic.Config{MaxIdleTimeout: keepTime})
	b.quicErr = err
	if err != nil {
		s.close()
		return
	}
	b.quic = s
	go func() { b.report(s.serve(listener)) }()
}

// listenExclusively fails if any socket has the address. It sets SO_REUSEPORT afterwards, by which a successor recognizes a gateway.
func listenExclusively(address string) (*net.UDPConn, error) {
	conn, err := net.ListenPacket("udp", address)
	if err != nil {
		return nil, err
	}
	socket := conn.(*net.UDPConn)
	raw, err := socket.SyscallConn()
	if err == nil {
		err = sharing.Control("udp", address, raw)
	}
	if err != nil {
		socket.Close()
		return nil, err
	}
	return socket, nil
}

// isShared reports whether the socket that has a UDP address lets this process share it. The probe may swallow a packet, which QUIC sends again.
func isShared(address string) bool {
	probe, err := sharing.ListenPacket(context.Background(), "udp", address)
	if err == nil {
		probe.Close()
	}
	return err == nil
}

func (s *quicServer) serve(listener *quic.EarlyListener) error {
	err := s.server.ServeListener(listener)
	for { // handshakes that began before the drain
		conn, closed := listener.Accept(context.Background())
		if closed != nil {
			break
		}
		closeQUICConn(conn)
	}
	if s.draining.Err() != nil {
		return net.ErrClosed
	}
	return err
}

// admit counts a connection from its first packet until it is closed.
func (s *quicServer) admit(ctx context.Context, _ *quic.ClientInfo) (context.Context, error) {
	if s.draining.Err() != nil {
		return ctx, errRefused
	}
	slot := s.limit.acquire()
	if slot == nil {
		return ctx, errRefused
	}
	context.AfterFunc(ctx, slot.release)
	return context.WithValue(ctx, connKey{}, slot), nil
}

// isCrowded makes clients prove their address (RFC 9000, 8.1.2) once half of the limit is used, so that forged packets evict nobody.
func (s *quicServer) isCrowded(net.Addr) bool {
	usage := s.limit.snapshot()
	return usage.used() >= usage.limit/2
}

func (s *quicServer) established(ctx context.Context, conn *quic.Conn) context.Context {
	slot := ctx.Value(connKey{}).(*slot)
	slot.evictWith(func() { go closeQUICConn(conn) })
	stop := context.AfterFunc(s.draining, func() { closeWhenIdle(conn, slot) })
	context.AfterFunc(ctx, func() { stop() })
	return ctx
}

// closeWhenIdle closes a draining connection. Clients need not do that after a GOAWAY, and would keep the port from the successor.
func closeWhenIdle(conn *quic.Conn, slot *slot) {
	for idle := slot.idleFor(); idle < quicLinger; idle = slot.idleFor() {
		select {
		case <-conn.Context().Done():
			return
		case <-time.After(quicLinger - idle):
		}
	}
	closeQUICConn(conn)
}

func closeQUICConn(conn *quic.Conn) {
	_ = conn.CloseWithError(quic.ApplicationErrorCode(http3.ErrCodeNoError), "") // always nil
}

// shutdown sends GOAWAY (RFC 9114, 5.2), and releases the port after the last connection, or when ctx ends. It does not block.
func (s *quicServer) shutdown(ctx context.Context) {
	s.drain()
	go func() {
		_ = s.server.Shutdown(ctx) // an error means that the grace period is over
		s.close()
	}()
}

// close ends all connections and releases the port.
func (s *quicServer) close() {
	s.drain()
	s.server.Close()    // closed even on error
	s.transport.Close() // likewise
	s.socket.Close()    // likewise
}
