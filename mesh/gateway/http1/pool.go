// Package http1 is the gateway's client for backends that speak HTTP/1.1 without TLS.
//
// It sends a request and reads the response in the caller's goroutine, because the two goroutines per connection of http.Transport cost a third
// of the gateway's CPU time. net/http still parses the response. The caller formats the request, and may splice a response body from the socket.
package http1

import (
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"slices"
	"sync"
	"time"
)

const (
	// MaxIdle is the number of idle connections that a Pool keeps.
	MaxIdle = 512
	// MaxResponseHeaders limits the size of a backend's response headers, in bytes.
	MaxResponseHeaders = 1 << 20

	// freshFor is how long an idle connection is assumed to be open.
	freshFor = time.Second
)

// ErrNoResponse means that a connection closed before the first byte of the response.
var ErrNoResponse = errors.New("the backend closed the connection")

// Request is what a Pool sends. It is an interface, so that the caller's own type needs no conversion for each request.
type Request interface {
	// AppendTo appends the request line, the headers, and a body that is not streamed.
	AppendTo(b []byte) []byte
	// Stream returns the body to stream after those bytes, or nil, and whether the headers announce chunked encoding.
	Stream() (body io.Reader, chunked bool)
	// IsHead reports whether the method is HEAD, whose response has no body.
	IsHead() bool
	// Idempotent reports whether the request is safe to repeat.
	Idempotent() bool
	// Rewind makes Stream return a new reader from the beginning of the body, and reports whether that is possible.
	Rewind() bool
	// Informational receives each 1xx response other than 100 and 101.
	Informational(*http.Response)
}

// Pool holds the idle connections to one endpoint.
type Pool struct {
	dial func(context.Context) (net.Conn, error)

	mu     sync.Mutex
	idle   []*conn // most recently used last
	closed bool
}

// NewPool returns an empty pool. The connections that dial returns must implement syscall.Conn.
func NewPool(dial func(context.Context) (net.Conn, error)) *Pool { return &Pool{dial: dial} }

// Do sends a request and returns the response. Its body is http.NoBody, a *Body or a *Tunnel, and must be closed. If a reused connection breaks
// before the response, an idempotent request is retried. Errors of dial are returned unchanged.
func (p *Pool) Do(ctx context.Context, request Request) (*http.Response, error) {
	for {
		c := p.take(!request.Idempotent())
		reused := c != nil
		if !reused {
			socket, err := p.dial(ctx)
			if err != nil {
				return nil, err
			}
			if c, err = newConn(socket, p); err != nil {
				return nil, err
			}
		}
		response, err := c.exchange(ctx, request)
		if err == nil {
			return response, nil
		}
		c.socket.Close()
		if !reused || c.responded || ctx.Err() != nil || !request.Idempotent() || !request.Rewind() {
			return nil, err
		}
	}
}

// take returns a usable idle connection, or nil. A connection that was used within freshFor is probed only if alwaysProbe is set: most requests
// can be retried if the backend has closed it meanwhile.
func (p *Pool) take(alwaysProbe bool) *conn {
	for {
		p.mu.Lock()
		last := len(p.idle) - 1
		if last < 0 {
			p.mu.Unlock()
			return nil
		}
		c := p.idle[last]
		p.idle[last] = nil
		p.idle = p.idle[:last]
		p.mu.Unlock()
		if !alwaysProbe && time.Since(c.idleSince) < freshFor || c.isQuiet() {
			return c
		}
		c.socket.Close()
	}
}

// keep returns a connection to the pool after its request.
func (p *Pool) keep(c *conn) {
	c.idleSince = time.Now()
	p.mu.Lock()
	kept := !p.closed && len(p.idle) < MaxIdle
	if kept {
		p.idle = append(p.idle, c)
	}
	p.mu.Unlock()
	if !kept {
		c.socket.Close()
	}
}

// CloseIdle closes the connections that became idle before a time.
func (p *Pool) CloseIdle(before time.Time) {
	p.mu.Lock()
	count, _ := slices.BinarySearchFunc(p.idle, before, func(c *conn, t time.Time) int { return c.idleSince.Compare(t) })
	stale := slices.Clone(p.idle[:count])
	p.idle = slices.Delete(p.idle, 0, count)
	p.mu.Unlock()
	closeAll(stale)
}

// Close closes all idle connections, and the others when their requests finish. Do still works, but reuses no connection.
func (p *Pool) Close() {
	p.mu.Lock()
	p.closed = true
	idle := p.idle
	p.idle = nil
	p.mu.Unlock()
	closeAll(idle)
}

func closeAll(conns []*conn) {
	for _, c := range conns {
		c.socket.Close()
	}
}
