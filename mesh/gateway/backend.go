package gateway

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// backend is a compiled table.Backend.
type backend struct {
	name      string
	gateway   *Gateway
	status    int // a fixed response: no endpoint is contacted
	text      string
	endpoints []*endpoint
	plain     bool            // speaks HTTP/1.1
	h2c       *http.Transport // HTTP/2 without TLS; also carries gRPC to plain backends
	encrypted *http.Transport // nil without TLS
	tls       *tls.Config     // for streams; set together with encrypted
	next      atomic.Uint32
	ejecting  sync.Mutex
}

// pick returns the next endpoint in round-robin order, or the one after it if that one is less busy. Endpoints that recently failed to
// accept a connection, or are ejected, come last. pick returns nil if all endpoints were tried.
func (b *backend) pick(tried []*endpoint) *endpoint {
	if len(b.endpoints) == 1 && len(tried) == 0 {
		return b.endpoints[0]
	}
	var best, shunned *endpoint
	count := uint32(len(b.endpoints))
	if count == 0 {
		return nil
	}
	start := b.next.Add(1)
	for i := range count {
		e := b.endpoints[(start+i)%count]
		switch {
		case slices.Contains(tried, e):
		case e.shunned.Load() != 0 && e.shunned.Load() > time.Now().UnixNano(), b.isEjected(e):
			shunned = e
		case best == nil:
			best = e
		default:
			if e.busy.Load() < best.busy.Load() {
				best = e
			}
			return best
		}
	}
	if best == nil {
		return shunned
	}
	return best
}

// ask sends a request to one endpoint, and records the result.
func (b *backend) ask(ctx context.Context, e *endpoint, o *outgoing) (*http.Response, error) {
	response, err := b.roundTrip(ctx, e, o)
	if err != nil {
		b.noteFailure(ctx, e, err, o)
		return nil, err
	}
	b.noteSuccess(e)
	return response, nil
}

func (b *backend) roundTrip(ctx context.Context, e *endpoint, o *outgoing) (*http.Response, error) {
	if b.plain && !o.grpc {
		return e.pool.Do(ctx, o)
	}
	transport, scheme := b.h2c, "http"
	if b.encrypted != nil {
		transport, scheme = b.encrypted, "https"
	}
	if e.dialer != nil {
		ctx = context.WithValue(ctx, dialerKey{}, e.dialer)
	}
	if o.w != nil && !o.grpc {
		var stop func()
		ctx, stop = o.traceEarly(ctx)
		defer stop()
	}
	response, err := transport.RoundTrip(o.request(scheme, e.address).WithContext(ctx))
	if err == nil {
		return response, nil
	}
	if failed := new(net.OpError); errors.As(err, &failed) && failed.Op == "dial" && ctx.Err() == nil {
		e.shunned.Store(time.Now().Add(shunFor).UnixNano())
		return nil, errors.Join(errDial, err)
	}
	return nil, err
}

// stream connects to the first endpoint that accepts a connection.
func (b *backend) stream(ctx context.Context) (net.Conn, *endpoint, error) {
	var tried []*endpoint
	err := errors.New("no endpoint is ready")
	for {
		e := b.pick(tried)
		if e == nil {
			return nil, nil, err
		}
		var conn net.Conn
		if conn, err = e.dial(ctx); err == nil {
			b.noteConnected(e)
			if b.tls != nil {
				conn = tls.Client(conn, b.tls)
			}
			return conn, e, nil
		}
		b.noteFailure(ctx, e, err, nil)
		tried = append(tried, e)
	}
}
