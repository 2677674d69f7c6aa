package gateway

import (
	"errors"
	"io"
	"time"

	"shoal/mesh/gateway/http1"
	"shoal/mesh/gateway/sockio"
)

// ejectFor is how long an endpoint is avoided after it has dropped minFailedRequests requests in a row. One more failure then ejects it again.
const ejectFor = 10 * time.Second

// isDropped reports whether the endpoint has reset or closed a connection instead of responding. A gRPC request to a backend that declares
// HTTP/1.1 does not count: any client can send one, and a healthy backend may drop it.
func (b *backend) isDropped(err error, o *outgoing) bool {
	if o != nil && o.grpc && b.plain {
		return false
	}
	return sockio.IsReset(err) || errors.Is(err, http1.ErrNoResponse) || errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF)
}

// isEjected costs one atomic load for a healthy endpoint.
func (b *backend) isEjected(e *endpoint) bool {
	f, fails := e.failureFor(b)
	return fails && time.Now().Before(f.ejectedUntil)
}

// eject avoids an endpoint, unless fewer than a third of the backend's endpoints would remain. Without that floor, a request that crashes every
// endpoint could move all traffic to one.
func (b *backend) eject(e *endpoint, now time.Time) {
	b.ejecting.Lock()
	defer b.ejecting.Unlock()
	if b.isEjected(e) {
		return
	}
	remaining := 0
	for _, other := range b.endpoints {
		if other != e && !b.isEjected(other) {
			remaining++
		}
	}
	if 3*remaining < len(b.endpoints) {
		return
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	if f, fails := e.failures[b.name]; fails {
		f.ejectedUntil = now.Add(ejectFor)
		e.failures[b.name] = f
		b.gateway.ejections.Add(1)
	}
}
