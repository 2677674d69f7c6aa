package http1

import (
	"bytes"
	"io"
	"net"
	"net/http"

	"shoal/mesh/gateway/sockio"
)

// attachBody arranges that the connection returns to the pool when the response body has been read, or immediately if there is no body.
func (c *conn) attachBody(response *http.Response, stop func() bool, sent chan struct{}) {
	b := &Body{source: response.Body, conn: c, stop: stop, sent: sent, last: response.Close}
	if response.Body == http.NoBody {
		b.release(true)
		return
	}
	response.Body = b
}

// Body is a response body that owns its connection until it is released.
type Body struct {
	source io.Reader
	conn   *conn         // nil after release
	stop   func() bool   // detaches the connection from the request's context
	sent   chan struct{} // closed when the request body was sent; nil without one
	last   bool          // the backend closes the connection
}

// Read releases the connection at the end of the body, or on an error.
func (b *Body) Read(p []byte) (int, error) {
	if b.conn == nil {
		return 0, io.EOF
	}
	n, err := b.source.Read(p)
	if err != nil {
		b.release(err == io.EOF)
	}
	return n, err
}

// Close discards the unread part of the body.
func (b *Body) Close() error {
	b.release(false)
	return nil
}

// Buffered reports whether a Read would return without blocking.
func (b *Body) Buffered() bool { return b.conn != nil && b.conn.r.Buffered() > 0 }

// Queued returns how many bytes wait in the socket. Like Await and Socket, it must not be called after Read has returned an error.
func (b *Body) Queued() int { return sockio.Queued(b.conn.raw) }

// Await is Queued that waits for at least one byte. It returns io.EOF if the backend has closed the connection.
func (b *Body) Await() (int, error) { return sockio.Await(b.conn.raw) }

// Socket returns the connection, so that the caller can splice the rest of a body of known length while nothing is Buffered.
func (b *Body) Socket() io.Reader { return b.conn.socket }

// FinishSplice releases the connection after the caller has taken exactly the rest of the body from Socket.
func (b *Body) FinishSplice() {
	b.conn.drained = false
	b.release(true)
}

func (b *Body) release(whole bool) {
	c := b.conn
	if c == nil {
		return
	}
	b.conn = nil
	// Bytes beyond the Content-Length would become the response to another client's request.
	whole = b.stop() && whole && !b.last && c.r.Buffered() == 0 && (c.drained || c.isQuiet())
	if b.sent != nil {
		select {
		case <-b.sent:
		default:
			whole = false // the backend responded before it read the whole request
		}
	}
	if whole {
		c.pool.keep(c)
	} else {
		c.socket.Close()
	}
}

// Tunnel is the body of a response with the status 101: the connection after a protocol upgrade.
type Tunnel struct{ conn *conn }

// Read implements io.Reader.
func (t *Tunnel) Read(p []byte) (int, error) { return t.conn.r.Read(p) }

// Write implements io.Writer.
func (t *Tunnel) Write(p []byte) (int, error) { return t.conn.socket.Write(p) }

// Close closes the connection.
func (t *Tunnel) Close() error { return t.conn.socket.Close() }

// Detach returns the socket, and the bytes that were already read from it. They are a copy, so that the read buffer can be freed.
func (t *Tunnel) Detach() (socket net.Conn, buffered []byte) {
	buffered, _ = t.conn.r.Peek(t.conn.r.Buffered()) // cannot fail: already buffered
	return t.conn.socket, bytes.Clone(buffered)
}
