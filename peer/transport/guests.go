package transport

import (
	"context"
	"fmt"
	"maps"
	"net/http"

	"golang.org/x/time/rate"

	"shoal/peer/pki"
)

// The limits for one guest, per service of one peer.
const (
	guestConns = 64
	// A guest may send guestRate requests per second, after a burst of guestBurst. Further requests wait.
	guestRate, guestBurst = 10, 100
	guestBody             = 512 << 10
)

type quotaKey struct{ peerID, service string }

// quota is a guest's usage of one service. It outlasts the connections, so that reconnecting does not reset it, and is deleted when the guest is
// removed.
type quota struct {
	guest    pki.PeerCertificate
	conns    int
	requests *rate.Limiter
}

// admitGuest charges an accepted connection to the guest's quota, until untrack.
func (l *Link) admitGuest(c *Conn) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	key := quotaKey{c.peer.PeerID, c.service}
	q := l.quotas[key]
	if q == nil {
		q = &quota{guest: c.peer, requests: rate.NewLimiter(guestRate, guestBurst)}
		l.quotas[key] = q
	}
	if q.conns >= guestConns {
		return fmt.Errorf("guest %s has %d connections to %s", c.peer.Name, q.conns, c.service)
	}
	q.conns++
	c.quota = q
	return nil
}

// dropRefusedQuotas deletes the quotas of guests that would now be refused.
func (l *Link) dropRefusedQuotas() {
	l.mu.Lock()
	refused := maps.Clone(l.quotas)
	l.mu.Unlock()
	maps.DeleteFunc(refused, func(_ quotaKey, q *quota) bool { return l.refuse(q.guest) == nil })
	l.mu.Lock()
	defer l.mu.Unlock()
	for key := range refused {
		delete(l.quotas, key)
	}
}

// Pace waits until the guest at the other end may make its next request. It returns at once for a full peer. Serve calls it for every request.
func (c *Conn) Pace(ctx context.Context) error {
	if c.quota == nil {
		return nil
	}
	return c.quota.requests.Wait(ctx)
}

// guestCaller is the context key of a guest's *Conn.
type guestCaller struct{}

// CallerIsGuest reports whether a request comes from a guest.
func CallerIsGuest(r *http.Request) bool { return r.Context().Value(guestCaller{}) != nil }

// limitGuests limits the rate and the size of guests' requests.
func limitGuests(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if conn, is := r.Context().Value(guestCaller{}).(*Conn); is {
			if err := conn.Pace(r.Context()); err != nil {
				http.Error(w, err.Error(), http.StatusTooManyRequests)
				return
			}
			r.Body = http.MaxBytesReader(w, r.Body, guestBody)
		}
		next.ServeHTTP(w, r)
	})
}
