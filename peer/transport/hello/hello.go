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

// maxHello is larger than any client's first flight.
const maxHello = 16 << 10

// Protocols returns the application protocols (ALPN) that the client offers, or none if it offers none or does not speak TLS. It waits for the
// complete ClientHello, until the connection's read deadline.
func Protocols(conn *net.TCPConn) ([]string, error) {
	data := make([]byte, maxHello)
	var protocols []string
	err := peek(conn, data, func(data []byte) (complete bool) {
		protocols, complete = parse(data)
		return complete || len(data) == maxHello
	})
	return protocols, err
}

// Read is Protocols for any connection. It consumes the ClientHello, and returns a connection that replays it.
func Read(conn net.Conn) (protocols []string, replay net.Conn, err error) {
	var data bytes.Buffer
	protocols, complete := parseFrom(io.TeeReader(io.LimitReader(conn, maxHello), &data))
	if !complete {
		return nil, nil, io.ErrUnexpectedEOF
	}
	return protocols, &replayed{Conn: conn, data: data}, nil
}

// replayed is a connection that first returns the bytes that were already read from it.
type replayed struct {
	net.Conn
	data bytes.Buffer
}

func (r *replayed) Read(b []byte) (int, error) {
	if r.data.Len() > 0 {
		return r.data.Read(b)
	}
	return r.Conn.Read(b)
}

// Await returns when the client has sent its first byte.
func Await(conn *net.TCPConn) error {
	return peek(conn, make([]byte, 1), func([]byte) bool { return true })
}

// peek reads with MSG_PEEK until enough accepts the data.
func peek(conn *net.TCPConn, data []byte, enough func([]byte) bool) error {
	raw, err := conn.SyscallConn()
	if err != nil {
		return err
	}
	var failed error
	err = raw.Read(func(fd uintptr) bool {
		n, _, err := unix.Recvfrom(int(fd), data, unix.MSG_PEEK)
		switch {
		case errors.Is(err, unix.EAGAIN), errors.Is(err, unix.EINTR):
			return false
		case err != nil:
			failed = err
		case n == 0:
			failed = io.EOF
		default:
			return enough(data[:n])
		}
		return true
	})
	return errors.Join(err, failed)
}

var errSeen = errors.New("seen")

// parse parses a possibly partial ClientHello. Input that is not a ClientHello counts as complete.
func parse(data []byte) (protocols []string, complete bool) { return parseFrom(bytes.NewReader(data)) }

func parseFrom(data io.Reader) (protocols []string, complete bool) {
	seen := false
	err := tls.Server(&transcript{data: data},
		&tls.Config{GetConfigForClient: func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
			protocols, seen = hello.SupportedProtos, true
			return nil, errSeen
		}}).Handshake()
	return protocols, seen || !errors.Is(err, io.EOF) && !errors.Is(err, io.ErrUnexpectedEOF)
}

// transcript is a connection that replays recorded input and discards writes.
type transcript struct{ data io.Reader }

func (t *transcript) Read(b []byte) (int, error)     { return t.data.Read(b) }
func (*transcript) Write(b []byte) (int, error)      { return len(b), nil }
func (*transcript) Close() error                     { return nil }
func (*transcript) LocalAddr() net.Addr              { return nil }
func (*transcript) RemoteAddr() net.Addr             { return nil }
func (*transcript) SetDeadline(time.Time) error      { return nil }
func (*transcript) SetReadDeadline(time.Time) error  { return nil }
func (*transcript) SetWriteDeadline(time.Time) error { return nil }
