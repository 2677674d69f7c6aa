package gateway

import (
	"context"
	"errors"
	"hash/fnv"
	"net"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"
)

const (
	dialTimeout = 2 * time.Second  // a pod is near; what is silent so long is gone
	shunFor     = 3 * time.Second  // how long others are preferred to an endpoint that took no connection
	idleFor     = 60 * time.Second // how long a connection without a request is kept
	freshFor    = time.Second      // for so long it is taken for open
	idleMax     = 512              // and how many to one endpoint
)

// errDial means that an endpoint took no connection, so that nothing was sent and another may be asked.
var errDial = errors.New("no connection")

// endpoint is one address of backends. All tables that name it share it, with its open connections.
type endpoint struct {
	address string
	id      string       // what a client's session holds of it
	dialer  *net.Dialer  // of a server outside the cluster, else nil
	busy    atomic.Int64 // requests and streams in progress
	shunned atomic.Int64 // until when, in Unix nanoseconds
	failing atomic.Bool  // failures is not empty

	mu       sync.Mutex
	idle     []*http1Conn // the last used at the end
	closed   bool
	failures map[string]failure // by backend
}

// dialerKey is the context key by which an http.Transport gets the dialer of an endpoint.
type dialerKey struct{}

func newEndpoint(address string) *endpoint {
	hash := fnv.New64a()
	_, _ = hash.Write([]byte(address)) // never fails
	return &endpoint{address: address, id: strconv.FormatUint(hash.Sum64(), 36)}
}

// dial opens a connection, and remembers if that failed.
func (e *endpoint) dial(ctx context.Context) (net.Conn, error) {
	dialer := e.dialer
	if dialer == nil {
		dialer = &net.Dialer{Timeout: dialLimit(ctx)}
	}
	conn, err := dialer.DialContext(ctx, "tcp", e.address)
	if err != nil {
		if ctx.Err() != nil {
			return nil, err
		}
		e.shunned.Store(time.Now().Add(shunFor).UnixNano())
		return nil, errors.Join(errDial, err)
	}
	if e.shunned.Load() != 0 {
		e.shunned.Store(0)
	}
	return conn, nil
}

// take returns an idle connection that is still good, or nil. One that was used just now is looked at only if that is asked for: should it have
// been closed since, most requests can be repeated.
func (e *endpoint) take(surely bool) *http1Conn {
	for {
		e.mu.Lock()
		last := len(e.idle) - 1
		if last < 0 {
			e.mu.Unlock()
			return nil
		}
		w := e.idle[last]
		e.idle[last] = nil
		e.idle = e.idle[:last]
		e.mu.Unlock()
		if !surely && time.Since(w.since) < freshFor || w.silent() {
			return w
		}
		w.conn.Close()
	}
}

// keep takes a connection back whose request is done.
func (e *endpoint) keep(w *http1Conn) {
	w.since = time.Now()
	e.mu.Lock()
	kept := !e.closed && len(e.idle) < idleMax
	if kept {
		e.idle = append(e.idle, w)
	}
	e.mu.Unlock()
	if !kept {
		w.conn.Close()
	}
}

// sweep closes connections that were idle since before then; all of them, and those that come back later, if the endpoint is gone.
func (e *endpoint) sweep(then time.Time, gone bool) {
	e.mu.Lock()
	e.closed = e.closed || gone
	stale := len(e.idle)
	if !gone {
		stale, _ = slices.BinarySearchFunc(e.idle, then, func(w *http1Conn, then time.Time) int { return w.since.Compare(then) })
	}
	old := slices.Clone(e.idle[:stale])
	e.idle = slices.Delete(e.idle, 0, stale)
	e.mu.Unlock()
	for _, w := range old {
		w.conn.Close()
	}
}
