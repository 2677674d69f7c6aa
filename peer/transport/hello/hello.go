// Package hello peeks at a TLS ClientHello without consuming it, so that another process can serve the connection from its first byte.
package hello

import (
	"bytes"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"time"

	"golang.org/x/sys/unix"
)

// most is more than clients say in one go.
const most = 16 << 10

// Protocols returns the application protocols (ALPN) that the client offers, none if it offers none or speaks no TLS. It waits until the client has
// said all of it, up to the connection's read deadline.
func Protocols(conn *net.TCPConn) ([]string, error) {
	said := make([]byte, most)
	var protocols []string
	err := peek(conn, said, func(said []byte) (whole bool) {
		protocols, whole = parse(said)
		return whole || len(said) == most
	})
	return protocols, err
}

// Read is Protocols for any connection. It consumes the ClientHello, and returns a connection that begins with the ClientHello again.
func Read(conn net.Conn) (protocols []string, again net.Conn, err error) {
	var said bytes.Buffer
	protocols, whole := parseFrom(io.TeeReader(io.LimitReader(conn, most), &said))
	if !whole {
		return nil, nil, io.ErrUnexpectedEOF
	}
	return protocols, &replayed{Conn: conn, said: said}, nil
}

// replayed is a connection whose first bytes were read before.
type replayed struct {
	net.Conn
	said bytes.Buffer
}

func (r *replayed) Read(b []byte) (int, error) {
	if r.said.Len() > 0 {
		return r.said.Read(b)
	}
	return r.Conn.Read(b)
}

// Await returns when the client has said something.
func Await(conn *net.TCPConn) error {
	return peek(conn, make([]byte, 1), func([]byte) bool { return true })
}

// peek looks at what can be read until it is enough.
func peek(conn *net.TCPConn, said []byte, enough func([]byte) bool) error {
	raw, err := conn.SyscallConn()
	if err != nil {
		return err
	}
	var failed error
	err = raw.Read(func(fd uintptr) bool {
		n, _, err := unix.Recvfrom(int(fd), said, unix.MSG_PEEK)
		switch {
		case errors.Is(err, unix.EAGAIN), errors.Is(err, unix.EINTR):
			return false
		case err != nil:
			failed = err
		case n == 0:
			failed = io.EOF
		default:
			return enough(said[:n])
		}
		return true
	})
	return errors.Join(err, failed)
}

var errSeen = errors.New("seen")

// parse reads a ClientHello as far as it goes. What is none is whole, too.
func parse(said []byte) (protocols []string, whole bool) { return parseFrom(bytes.NewReader(said)) }

func parseFrom(said io.Reader) (protocols []string, whole bool) {
	seen := false
	err := tls.Server(&transcript{said: said},
		&tls.Config{GetConfigForClient: func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
			protocols, seen = hello.SupportedProtos, true
			return nil, errSeen
		}}).Handshake()
	return protocols, seen || !errors.Is(err, io.EOF) && !errors.Is(err, io.ErrUnexpectedEOF)
}

// transcript is a connection on which something was said and nothing listens.
type transcript struct{ said io.Reader }

func (t *transcript) Read(b []byte) (int, error)     { return t.said.Read(b) }
func (*transcript) Write(b []byte) (int, error)      { return len(b), nil }
func (*transcript) Close() error                     { return nil }
func (*transcript) LocalAddr() net.Addr              { return nil }
func (*transcript) RemoteAddr() net.Addr             { return nil }
func (*transcript) SetDeadline(time.Time) error      { return nil }
func (*transcript) SetReadDeadline(time.Time) error  { return nil }
func (*transcript) SetWriteDeadline(time.Time) error { return nil }
