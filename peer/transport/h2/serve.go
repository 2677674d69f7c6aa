package h2

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"net/http"
	"sync"

	"golang.org/x/net/http2"
)

// connKey is the context key of a request's *conn.
type connKey struct{}

// Configure sets up a server's HTTP/2 so that handlers can [Take] their streams.
//
//nolint:staticcheck // net/http's own HTTP/2 takes no connection but crypto/tls's
func Configure(server *http.Server) error {
	protocol := &http2.Server{}
	if err := http2.ConfigureServer(server, protocol); err != nil {
		return err
	}
	server.TLSNextProto[http2.NextProtoTLS] = func(server *http.Server, underlying *tls.Conn, handler http.Handler) {
		ctx := context.Background()
		if with, ok := handler.(interface{ BaseContext() context.Context }); ok { // as net/http passes it
			ctx = with.BaseContext()
		}
		c := newConn(underlying)
		protocol.ServeConn(c, &http2.ServeConnOpts{Context: context.WithValue(ctx, connKey{}, c), Handler: handler, BaseConfig: server})
	}
	return nil
}

// marker is a random payload that a handler writes to identify its stream, because the ResponseWriter does not reveal the stream ID.
type marker [16]byte

// Take lets a handler that has written its header send the body through a Stream instead of w, bypassing the server. It returns nil, and w stays
// usable, if the server was not configured for that, the request is not HTTP/2, or the client's window is small. w must be the server's own writer,
// without any wrapper that changes the written bytes.
func Take(w http.ResponseWriter, r *http.Request) *Stream {
	c, ok := r.Context().Value(connKey{}).(*conn)
	if !ok || r.Method == http.MethodHead {
		return nil
	}
	var m marker
	_, _ = rand.Read(m[:]) // never fails
	if !c.expect(m) {
		return nil
	}
	server := http.NewResponseController(w)
	err := server.Flush() // so that the marker gets its own frame
	if err == nil {
		_, err = w.Write(m[:])
	}
	if err == nil {
		err = server.Flush()
	}
	return c.await(m, err == nil)
}

// takeover is a pending call of Take.
type takeover struct {
	passed bool    // the marker was seen
	stream *Stream // nil if the stream has closed
}

// expect registers a marker, and returns false if streams cannot be taken.
func (c *conn) expect(m marker) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.credit.divided() || c.err != nil {
		return false
	}
	if c.takeovers == nil {
		c.takeovers = map[marker]*takeover{}
	}
	c.takeovers[m] = &takeover{}
	c.out.onMarker = c.found
	return true
}

// found assigns a stream to the handler whose marker was written on it.
func (c *conn) found(stream uint32, m marker) bool {
	pending := c.takeovers[m]
	if pending == nil {
		return false
	}
	pending.passed, pending.stream = true, c.streams[stream]
	if pending.stream != nil {
		pending.stream.changed = sync.NewCond(&c.mu)
	}
	c.changed.Broadcast()
	return true
}

// await waits for a written marker. The server passes it on unless the connection fails.
func (c *conn) await(m marker, written bool) *Stream {
	c.mu.Lock()
	defer c.mu.Unlock()
	pending := c.takeovers[m]
	for written && !pending.passed && c.err == nil {
		c.changed.Wait()
	}
	if delete(c.takeovers, m); len(c.takeovers) == 0 {
		c.out.onMarker = nil
	}
	return pending.stream
}
