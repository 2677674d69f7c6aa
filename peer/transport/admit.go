package transport

import (
	"context"
	"fmt"
	"net/netip"
	"runtime"
	"sync"

	"golang.org/x/time/rate"
)

// slots bounds the handshakes in flight, in all and per source address. Full peers have as many again for themselves: a thousand guests that
// reconnect must not keep the voters from electing a leader.
type slots struct {
	max          int
	maxPerSource int
	reserved     func(source netip.Addr) bool

	mu    sync.Mutex
	all   int
	taken map[netip.Addr]int
}

func (s *slots) take(source netip.Addr) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.taken[source] >= s.maxPerSource || s.all >= 2*s.max || s.all >= s.max && !s.reserved(source) {
		return false
	}
	s.all++
	s.taken[source]++
	return true
}

func (s *slots) release(source netip.Addr) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.all--
	if s.taken[source]--; s.taken[source] == 0 {
		delete(s.taken, source)
	}
}

// handshakesPerCore is how many service handshakes a peer accepts per second from hosts that are not full peers, after a burst of twice as many.
const handshakesPerCore = 100

func newHandshakePace() *rate.Limiter {
	perSecond := handshakesPerCore * runtime.GOMAXPROCS(0)
	return rate.NewLimiter(rate.Limit(perSecond), 2*perSecond)
}

// paceHandshake waits for the turn of a handshake, before any of its cryptography is computed.
func (l *Link) paceHandshake(ctx context.Context, source netip.Addr) error {
	if l.pace.Allow() || l.config.Reserved(source) {
		return nil
	}
	if err := l.pace.Wait(ctx); err != nil {
		return fmt.Errorf("too many handshakes: %w", err)
	}
	return nil
}
