package gateway

import (
	"cmp"
	"crypto/tls"
	"io"
	"net"
	"net/http"
	"sync"
	"time"
)

// net/http writes each HTTP/2 frame to crypto/tls separately. A full DATA frame is 9 bytes longer than a TLS record, so it takes two records, and
// both ends pay for each. The gateway therefore puts a batchWriter between net/http and crypto/tls.
//
// net/http serves ALPN protocols only on a *tls.Conn, but its entry for HTTP/2 without TLS takes any connection. That entry is the interface
// between net/http and golang.org/x/net/http2, and is not documented. If a Go version lacks it, writes are joined only below TLS.

const (
	// unencryptedHTTP2 is the key of that entry in http.Server.TLSNextProto. The entry expects that the client's preface was read.
	unencryptedHTTP2 = "unencrypted_http2"
	fullPreface      = preface + "\r\n\r\nSM\r\n\r\n"
)

// joinHTTP2Frames makes a server serve HTTP/2 over TLS on an http2Conn. Call it after Serve has filled TLSNextProto, and before it accepts.
func joinHTTP2Frames(server *http.Server) {
	serve := server.TLSNextProto[unencryptedHTTP2]
	if serve == nil {
		return
	}
	server.TLSNextProto["h2"] = func(server *http.Server, secure *tls.Conn, handler http.Handler) {
		if !readPreface(secure) {
			return
		}
		conn := newHTTP2Conn(secure)
		serve(server, tls.Client(connCarrier{conn}, nil), handler) // this *tls.Conn is only unwrapped
		conn.Close()
		conn.open.Wait() // net/http closes the socket on return, which would cut the last frames
	}
}

func readPreface(conn net.Conn) bool {
	var got [len(fullPreface)]byte
	_ = conn.SetReadDeadline(time.Now().Add(headerTime)) // the read reports any error
	_, err := io.ReadFull(conn, got[:])
	return err == nil && string(got[:]) == fullPreface && conn.SetReadDeadline(time.Time{}) == nil
}

// connCarrier passes a connection to the entry unencryptedHTTP2.
type connCarrier struct{ net.Conn }

// UnencryptedNetConn is called by net/http.
func (c connCarrier) UnencryptedNetConn() net.Conn { return c.Conn }

// http2Conn is a client's TLS connection that joins writes before it encrypts them. net/http checks the cipher suite through its ConnectionState.
type http2Conn struct {
	*tls.Conn
	frames batchWriter
	once   sync.Once
	open   sync.WaitGroup // done when the socket is closed
}

func newHTTP2Conn(secure *tls.Conn) *http2Conn {
	c := &http2Conn{Conn: secure}
	c.open.Add(1)
	client := clientConnOf(secure)
	client.joinsFrames.Store(true)
	c.frames.init(corkedTLS{secure, &client.out}, c.closeSocket)
	c.frames.encrypts = true
	c.frames.useBackground()
	return c
}

// closeSocket is called by frames when nothing is left to send, or after an error.
func (c *http2Conn) closeSocket() error {
	defer c.once.Do(c.open.Done)
	return c.Conn.Close()
}

func (c *http2Conn) Write(p []byte) (int, error) { return c.frames.Write(p) }
func (c *http2Conn) Close() error                { return c.frames.Close() }

// corkedTLS sends the records of each Write in one system call.
type corkedTLS struct {
	*tls.Conn
	out *batchWriter // below Conn
}

func (c corkedTLS) Write(p []byte) (int, error) {
	c.out.cork()
	n, err := c.Conn.Write(p)
	return n, cmp.Or(err, c.out.uncork())
}
