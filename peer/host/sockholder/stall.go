package sockholder

import (
	"context"
	"net"
	"time"

	"shoal/internal/rules/deadlines"
	"shoal/internal/sleep"
)

// A peer that does not respond to a ping in time counts as stalled. On an overloaded host it is only slow, and stalls over and over. Vouching
// costs handshakes on this host and others, which would sustain the overload. So each stall that ends doubles the timeout, until no ping was
// needed for calmAfter.
const (
	firstPingTimeout = 100 * time.Millisecond
	maxPingTimeout   = 16 * firstPingTimeout
	calmAfter        = time.Minute
)

// probe is what the stand-in knows of the connected peer's responsiveness.
type probe struct {
	supported bool // peers up to 0.3 do not respond to pings
	pinged    bool // a response is outstanding
	stalled   bool // the stand-in vouches and serves DNS because of it
	timeout   time.Duration
	lastLook  time.Time
}

// nextTimeout returns the timeout of a ping that is sent now.
func (p *probe) nextTimeout(now time.Time) time.Duration {
	if now.Sub(p.lastLook) > calmAfter {
		p.timeout = firstPingTimeout
	}
	p.lastLook = now
	return p.timeout
}

func (p *probe) endStall() {
	p.stalled = false
	p.timeout = min(2*p.timeout, maxPingTimeout)
}

// watchStalls treats a stalled peer like one that has exited, until ctx ends.
//
// An old lease alone is no reason to vouch. During an election every lease is old, and every host would add a handshake and a write. So an old lease
// only starts the pings.
func (s *StandIn) watchStalls(ctx context.Context) {
	for wait := deadlines.Stall; sleep.For(ctx, wait) == nil; {
		age, known := s.LeaseAge()
		wait = deadlines.Stall - max(age, 0)
		switch {
		case !known:
			wait = deadlines.Stall
		case wait <= 0:
			wait = s.ping()
		}
	}
}

// ping sends a ping, or takes the peer for stalled if the previous ping has no response. It returns when to call it again.
func (s *StandIn) ping() time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case s.peer == nil || !s.probe.supported || s.silent != nil:
	case !s.probe.pinged:
		s.probe.pinged = send(s.peer, message{Ping: true}, none) == nil
	default:
		s.Log.Info("the peer is stalled: vouching for this host and serving DNS")
		s.probe.stalled = true
		s.vouch()
		s.beginNames()
	}
	return s.probe.nextTimeout(time.Now())
}

// resumed handles the response to a ping. s.mu is held.
func (s *StandIn) resumed(conn *net.UnixConn) {
	s.probe.pinged = false
	if !s.probe.stalled {
		return
	}
	s.probe.endStall()
	s.endVouching()
	if s.names {
		s.endNames()
	}
	// The peer then withdraws the restart announcement. No extension of the watchdog's deadline may follow that.
	go func(done <-chan struct{}) {
		<-done
		_ = send(conn, message{Vouched: true}, none) // the announcement also expires
	}(s.vouching)
}

// takeProbe handles the stand-in's messages about stalls.
func (c *Client) takeProbe(conn *net.UnixConn, m message) {
	if m.Ping {
		_ = send(conn, message{Pong: true}, none) // listen notices a closed connection
	}
	if m.Vouched {
		c.vouched.Store(true)
	}
}

// Vouched reports, once, that the stand-in has vouched for this host during a stall of this process, and has stopped.
func (c *Client) Vouched() bool { return c.vouched.Swap(false) }
