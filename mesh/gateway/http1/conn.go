package http1

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"syscall"
	"time"

	"shoal/mesh/gateway/sockio"
)

// http.ReadResponse needs the request only to recognize HEAD, whose responses have no body.
var (
	headRequest  = &http.Request{Method: http.MethodHead}
	otherRequest = &http.Request{Method: http.MethodGet}
)

var errLongHeaders = errors.New("the backend's response headers are too long")

// conn is an HTTP/1.1 connection to an endpoint. It carries one request at a time, in the caller's goroutine.
type conn struct {
	socket    net.Conn
	pool      *Pool
	r         *bufio.Reader
	head      []byte // buffer for the request head, reused
	idleSince time.Time
	abort     func() // makes all reads and writes fail
	left      int    // bytes still allowed before the response body; negative is unlimited
	responded bool   // part of a response has arrived
	drained   bool   // the last read left nothing in the socket

	raw        syscall.RawConn
	peek       func(fd uintptr) bool // callback of isQuiet
	dead       bool
	onReadable func(fd uintptr) bool // callback of sendThenRead
	unsent     []byte                // a request that the next Read sends
	into       []byte
	n          int
	err        error
}

// newConn takes ownership of socket.
func newConn(socket net.Conn, pool *Pool) (_ *conn, err error) {
	c := &conn{socket: socket, pool: pool, left: -1}
	c.r = bufio.NewReaderSize(c, 4<<10)
	c.abort = func() { _ = socket.SetDeadline(sockio.LongAgo) } // fails only if already closed
	if c.raw, err = socket.(syscall.Conn).SyscallConn(); err != nil {
		socket.Close()
		return nil, err
	}
	c.onReadable = c.trySendThenRead
	c.peek = func(fd uintptr) bool {
		var one [1]byte
		_, _, err := syscall.Recvfrom(int(fd), one[:], syscall.MSG_PEEK|syscall.MSG_DONTWAIT)
		c.dead = !errors.Is(err, syscall.EAGAIN)
		return true
	}
	return c, nil
}

// isQuiet reports whether the backend has neither closed the connection nor sent unsolicited data.
func (c *conn) isQuiet() bool {
	return c.r.Buffered() == 0 && c.raw.Read(c.peek) == nil && !c.dead
}

// sendThenRead sends the unsent request and reads the start of the response. A plain Read after a plain Write would always waste one system call on
// EAGAIN. Here the Go runtime first arms the poller, then the request is sent, and the first read happens when data has arrived.
func (c *conn) sendThenRead(p []byte) (int, error) {
	c.into, c.n, c.err = p, 0, nil
	err := c.raw.Read(c.onReadable)
	c.into = nil
	if err == nil {
		err = c.err
	}
	return c.n, err
}

func (c *conn) trySendThenRead(fd uintptr) bool {
	if c.unsent != nil {
		_, err := c.socket.Write(c.unsent)
		c.unsent = nil
		if err != nil && !sockio.IsReset(err) { // a backend may respond and close before it has read the whole request
			c.err = err
			return true
		}
		return false
	}
	for {
		n, err := syscall.Read(int(fd), c.into)
		switch {
		case errors.Is(err, syscall.EINTR):
			continue
		case errors.Is(err, syscall.EAGAIN):
			return false
		case err != nil:
			c.err = err
		case n == 0:
			c.err = io.EOF
		default:
			c.n = n
		}
		return true
	}
}

// Read enforces the size limit of the response headers.
func (c *conn) Read(p []byte) (n int, err error) {
	if c.left == 0 {
		return 0, errLongHeaders
	}
	if c.unsent != nil {
		n, err = c.sendThenRead(p)
	} else {
		n, err = c.socket.Read(p)
	}
	c.drained = n < len(p)
	if n > 0 {
		c.responded = true
		if c.left > 0 {
			c.left = max(0, c.left-n)
		}
	}
	return n, err
}

// exchange sends a request and reads the head of its final response.
func (c *conn) exchange(ctx context.Context, request Request) (*http.Response, error) {
	stop := context.AfterFunc(ctx, c.abort)
	c.responded = false
	c.head = request.AppendTo(c.head[:0])
	var sent chan struct{} // closed when the body was sent
	if body, chunked := request.Stream(); body == nil {
		c.unsent = c.head
	} else {
		if _, err := c.socket.Write(c.head); err != nil && !sockio.IsReset(err) {
			stop()
			return nil, err
		}
		sent = make(chan struct{})
		go c.sendBody(body, chunked, sent)
	}
	placeholder := otherRequest
	if request.IsHead() {
		placeholder = headRequest
	}
	for {
		c.left = MaxResponseHeaders
		response, err := http.ReadResponse(c.r, placeholder)
		c.left = -1
		if err == nil && response.StatusCode < 100 { // WriteHeader would panic
			err = fmt.Errorf("invalid status code %d", response.StatusCode)
		}
		if err != nil {
			stop()
			if !c.responded {
				err = errors.Join(ErrNoResponse, err)
			}
			return nil, err
		}
		if response.StatusCode == http.StatusSwitchingProtocols {
			stop()
			response.Body = &Tunnel{c}
			return response, nil
		}
		if response.StatusCode >= 200 {
			c.attachBody(response, stop, sent)
			return response, nil
		}
		if response.StatusCode != http.StatusContinue {
			request.Informational(response)
		}
	}
}

// sendBody streams the request body as it arrives from the client. An error on the client's side fails the request. After an error on the
// backend's side, a response may still be readable. Each attempt has its own reader.
func (c *conn) sendBody(body io.Reader, chunked bool, sent chan struct{}) {
	defer close(sent)
	buffer := sockio.GetBuffer(false)
	defer sockio.PutBuffer(buffer)
	b := *buffer
	for {
		// Leave space for the chunk's framing: its hexadecimal length, and the line ends.
		n, err := body.Read(b[chunkHead : len(b)-2])
		if n > 0 {
			piece := b[chunkHead : chunkHead+n]
			if chunked {
				piece = chunk(b, n)
			}
			if _, failed := c.socket.Write(piece); failed != nil {
				return
			}
		}
		if err == io.EOF {
			break
		}
		if err != nil {
			c.abort()
			return
		}
	}
	if chunked {
		_, _ = c.socket.Write([]byte("0\r\n\r\n")) // reading the response reports any error
	}
}

const chunkHead = 10 // eight digits and a line end

// chunk adds chunked-encoding framing around the n bytes at b[chunkHead:].
func chunk(b []byte, n int) []byte {
	b[chunkHead+n], b[chunkHead+n+1] = '\r', '\n'
	b[chunkHead-2], b[chunkHead-1] = '\r', '\n'
	at := chunkHead - 2
	for left := n; left > 0; left >>= 4 {
		at--
		b[at] = "0123456789abcdef"[left&15]
	}
	return b[at : chunkHead+n+2]
}
