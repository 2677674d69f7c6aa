package transport

import (
	"context"
	"fmt"
	"net/http"

	"golang.org/x/time/rate"
)

// What one guest gets of one service of one peer.
const (
	guestConns = 64
	// guestRate requests a second, after a burst of guestBurst. Further requests wait.
	guestRate, guestBurst = 10, 100
)

type quotaKey struct{ peerID, service string }

// quota outlasts its connections, so that reconnecting gains nothing. Only verified guests get one, which bounds their number.
type quota struct {
	conns    int
	requests *rate.Limiter
}

// admitGuest counts an accepted connection of a guest, until forget.
func (l *Link) admitGuest(c *Conn) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	key := quotaKey{c.peer.PeerID, c.service}
	q := l.quotas[key]
	if q == nil {
		q = &quota{requests: rate.NewLimiter(guestRate, guestBurst)}
		l.quotas[key] = q
	}
	if q.conns >= guestConns {
		return fmt.Errorf("guest %s has %d connections to %s", c.peer.Name, q.conns, c.service)
	}
	q.conns++
	c.quota = q
	return nil
}

// Pace waits until the guest at the other end may make its next request. It returns at once for a trusted peer. It is for
// services that do not speak HTTP; package guestlimit limits the others.
func (c *Conn) Pace(ctx context.Context) error {
	if c.quota == nil {
		return nil
	}
	return c.quota.requests.Wait(ctx)
}

type guestCaller struct{}

// CallerIsGuest reports whether a guest makes a request.
func CallerIsGuest(r *http.Request) bool { return r.Context().Value(guestCaller{}) != nil }
