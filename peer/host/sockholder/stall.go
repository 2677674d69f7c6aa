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
// needed for calmAfter. But while the node can still be kept from being marked, vouching begins at the lease age vouchBy.
const (
	firstPingTimeout = 100 * time.Millisecond
	maxPingTimeout   = 16 * firstPingTimeout
	calmAfter        = time.Minute
	// vouchBy leaves time for a handshake and a write, before the watchdog accepts no more extension.
	vouchBy = deadlines.Kept - 4*firstPingTimeout
	// lateInterval is the time between two pings once vouching can no longer precede the verdict. In an overloaded cluster every lease is
	// that old, and each ping wakes two processes.
	lateInterval = 500 * time.Millisecond
)

// probe is the holder's view of the connected peer's responsiveness.
type probe struct {
	armed     bool // the peer has reported on its lease; before that it is still starting, and may not read pings
	pinged    bool // a response is outstanding
	stalled   bool // the holder vouches and serves DNS because the response is overdue
	timeout   time.Duration
	lastCheck time.Time
	pingedAt  time.Time
}

// nextTimeout returns the timeout of a ping that is sent now.
func (p *probe) nextTimeout(now time.Time) time.Duration {
	if now.Sub(p.lastCheck) > calmAfter {
		p.timeout = firstPingTimeout
	}
	p.lastCheck = now
	return p.timeout
}

// overdue reports whether the outstanding ping has waited long enough, at the given age of the lease.
func (p *probe) overdue(now time.Time, age time.Duration) bool {
	timeout := p.nextTimeout(now)
	if age >= vouchBy && age < deadlines.Lost {
		timeout = firstPingTimeout
	}
	return now.Sub(p.pingedAt) >= timeout
}

func (p *probe) endStall() {
	p.stalled = false
	p.timeout = min(2*p.timeout, maxPingTimeout)
}

// watchStalls treats a stalled peer like one that has exited, until ctx is done.
//
// An old lease alone is no reason to vouch. During an election every lease is old, and every host would add a handshake and a write. So an old lease
// only starts the pings.
func (s *StandIn) watchStalls(ctx context.Context) {
	for wait := deadlines.Stall; sleep.For(ctx, wait) == nil; {
		age, known := s.LeaseAge()
		if !known {
			age = 0
		}
		if age >= deadlines.Stall {
			s.ping(age)
		}
		wait = nextLook(age)
	}
}

// nextLook returns the time until the holder reads the lease again.
func nextLook(age time.Duration) time.Duration {
	switch {
	case age < deadlines.Stall:
		return deadlines.Stall - max(age, 0)
	case age < deadlines.Lost:
		return firstPingTimeout
	}
	return lateInterval
}

// ping sends a ping, or declares the peer stalled if the response to the previous ping is overdue.
func (s *StandIn) ping(age time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	now := time.Now()
	switch overdue := s.probe.overdue(now, age); {
	case s.peer == nil || !s.probe.armed || s.stopVouch != nil:
	case !s.probe.pinged:
		s.probe.pinged = send(s.peer, message{Ping: true}, none) == nil
		s.probe.pingedAt = now
	case overdue:
		s.Log.Info("the peer is stalled: vouching for this host and serving DNS")
		s.probe.stalled = true
		s.vouch()
		s.startDNS()
	}
}

// resumed handles the response to a ping. s.mu is held.
func (s *StandIn) resumed(conn *net.UnixConn) {
	s.probe.pinged = false
	if !s.probe.stalled {
		return
	}
	s.probe.endStall()
	s.endVouching()
	if s.servesDNS {
		s.stopDNS()
	}
	// The peer then withdraws the restart announcement. No extension of the watchdog's deadline may follow that.
	go func(done <-chan struct{}) {
		<-done
		_ = send(conn, message{Vouched: true}, none) // the announcement also expires
	}(s.vouching)
}

// handleProbe handles the holder's messages about stalls.
func (c *Client) handleProbe(conn *net.UnixConn, m message) {
	if m.Ping {
		_ = send(conn, message{Pong: true}, none) // listen notices a closed connection
	}
	if m.Vouched {
		c.vouched.Store(true)
	}
}

// Vouched reports, once, that the holder has vouched for this host during a stall of this process, and has stopped.
func (c *Client) Vouched() bool { return c.vouched.Swap(false) }
