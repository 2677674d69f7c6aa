package noderpc

import (
	"bufio"
	"context"
	"net"
	"net/http"
	"time"
)

// Conn sends one request at a time, over a connection that stays open while the same peer is called. It is for requests that repeat twice a second
// forever: an http.Client has two more goroutines per connection, and wakes both for every request. A Conn is not safe for concurrent use.
type Conn struct {
	dial   func(ctx context.Context, peerID string) (net.Conn, error)
	peer   string
	conn   net.Conn // nil while disconnected
	reader *bufio.Reader
}

// Conn returns a Conn, which dials at its first request.
func (c *Client) Conn() *Conn { return &Conn{dial: c.dial} }

// Close closes the connection. The next request opens a new one.
func (c *Conn) Close() {
	if c.conn != nil {
		_ = c.conn.Close() // no request is in flight
		c.conn = nil
	}
}

// Post is like Client.Post. It retries once if a reused connection fails, so the peer may get a request twice.
func (c *Conn) Post(ctx context.Context, peerID, path string, body, result any) error {
	if c.peer != peerID {
		c.Close()
	}
	reused := c.conn != nil
	status, content, err := c.roundTrip(ctx, peerID, path, body)
	if err != nil && reused && ctx.Err() == nil {
		// The peer has closed the idle connection, or has restarted.
		status, content, err = c.roundTrip(ctx, peerID, path, body)
	}
	if err != nil {
		return err
	}
	return decode(status, content, result)
}

// roundTrip returns the complete response, unless ctx is canceled first. An error closes the connection.
func (c *Conn) roundTrip(ctx context.Context, peerID, path string, body any) (status int, content []byte, err error) {
	request, err := post(ctx, peerID, path, body)
	if err != nil {
		return 0, nil, err
	}
	if c.conn == nil {
		conn, err := c.dial(ctx, peerID)
		if err != nil {
			return 0, nil, err
		}
		c.peer, c.conn, c.reader = peerID, conn, bufio.NewReader(conn)
	}
	conn, keep := c.conn, false
	stop := context.AfterFunc(ctx, func() { _ = conn.SetDeadline(time.Unix(1, 0)) })
	defer func() {
		if !stop() || !keep {
			c.Close()
		}
	}()
	if err := request.Write(conn); err != nil {
		return 0, nil, err
	}
	response, err := http.ReadResponse(c.reader, request)
	if err != nil {
		return 0, nil, err
	}
	content, err = read(response)
	keep = err == nil && !response.Close && len(content) < maxMessage
	return response.StatusCode, content, err
}
