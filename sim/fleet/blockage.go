package fleet

import (
	"context"
	"net/netip"
	"syscall"
	"time"
)

// blockage is the state of one direction between two machines.
type blockage int

const (
	unblocked blockage = iota
	// held streams continue as soon as the blockage ends.
	held
	// dropped streams continue with the sender's next retransmission.
	dropped
)

// TCP's retransmission timeout on a LAN, and its ceiling in Linux. It doubles with each attempt (RFC 6298, 5.5).
const firstRTO, longestRTO = 200 * time.Millisecond, 2 * time.Minute

// threeRetransmissions is the time from a segment's loss until its third retransmission.
const threeRetransmissions = 7 * firstRTO

// Cut blocks or unblocks one direction between two addresses.
func (n *Network) Cut(from, to netip.Addr, cut bool) { n.block(from, to, held, cut) }

// Drop is Cut with retransmission backoff: after 15 s, a connection with unacknowledged data stays silent for another 10 s.
func (n *Network) Drop(from, to netip.Addr, drop bool) { n.block(from, to, dropped, drop) }

func (n *Network) block(from, to netip.Addr, how blockage, on bool) {
	if !on {
		how = unblocked
	}
	n.change(from, func() { n.cut[[2]netip.Addr{from, to}] = how })
}

// pause drops everything from and to a machine, until resume.
func (n *Network) pause(machine netip.Addr) {
	n.change(machine, func() { n.paused[machine] = make(chan struct{}) })
}

func (n *Network) resume(machine netip.Addr) {
	n.change(machine, func() {
		close(n.paused[machine])
		delete(n.paused, machine)
		n.resumed[machine] = time.Now()
	})
}

// change calls edit with n.mu held, and updates the machine's streams.
func (n *Network) change(machine netip.Addr, edit func()) {
	type update struct {
		stream  *stream
		blocked blockage
		resumed time.Time
	}
	var updates []update
	n.mu.Lock()
	edit()
	for s := range n.streams {
		if from, to := s.from.Addr(), s.to.Addr(); from == machine || to == machine {
			updates = append(updates, update{s, n.blockage(from, to), n.resumed[from]})
		}
	}
	n.mu.Unlock()
	for _, u := range updates {
		u.stream.setBlocked(u.blocked, u.resumed)
	}
}

// blockage must be called with n.mu held.
func (n *Network) blockage(from, to netip.Addr) blockage {
	if n.paused[from] != nil || n.paused[to] != nil {
		return dropped
	}
	return n.cut[[2]netip.Addr{from, to}]
}

// pauseOf returns a channel that is closed when a machine resumes, or nil if the machine is not paused.
func (n *Network) pauseOf(machine netip.Addr) <-chan struct{} {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.paused[machine]
}

func (n *Network) isPaused(machine netip.Addr) bool { return n.pauseOf(machine) != nil }

// awaitResumed returns when a machine is not paused, or ctx ends.
func (n *Network) awaitResumed(ctx context.Context, machine netip.Addr) error {
	resumed := n.pauseOf(machine)
	if resumed == nil {
		return nil
	}
	select {
	case <-resumed:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// setBlocked holds back the segments in flight, or releases them. senderResumed is when the sender's last pause ended, at which point its
// retransmission timers were overdue.
func (s *stream) setBlocked(how blockage, senderResumed time.Time) {
	s.reverse.setMute(how != unblocked)
	s.mu.Lock()
	defer s.mu.Unlock()
	was, now := s.blocked, time.Now()
	if how == was {
		return
	}
	s.blocked = how
	s.changes++
	s.change()
	if how != unblocked {
		if s.lostAt.IsZero() && s.last.After(now) {
			s.lostAt = now
		}
		which := s.changes
		time.AfterFunc(timeout, func() { s.expire(which) })
		return
	}
	if was == dropped && !s.lostAt.IsZero() {
		at := nextRetransmission(later(s.lostAt, senderResumed), now)
		s.postpone(at)
		if at.Sub(s.lostAt) > threeRetransmissions {
			s.retry = at
		}
	}
	s.lostAt = time.Time{}
}

func (s *stream) setMute(mute bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mute = mute
	if !mute {
		s.unacked = time.Time{}
	}
}

// postpone delays all segments until the given time. The caller holds s.mu.
func (s *stream) postpone(until time.Time) {
	for i := range s.segments {
		s.segments[i].at = later(s.segments[i].at, until)
	}
	s.last = later(s.last, until)
	if len(s.segments) > 0 {
		s.arrives.Reset(time.Until(s.segments[0].at))
	}
}

// nextRetransmission returns the first retransmission, not before now, of a segment that was first sent at lost.
func nextRetransmission(lost, now time.Time) time.Time {
	at := lost
	for rto := firstRTO; at.Before(now); rto = min(2*rto, longestRTO) {
		at = at.Add(rto)
	}
	return at
}

func later(a, b time.Time) time.Time {
	if b.After(a) {
		return b
	}
	return a
}

// expire breaks a stream whose blockage has lasted for the whole timeout. TCP sends no keep-alive probes while it retransmits.
func (s *stream) expire(which int) {
	retransmits := s.retransmits() || s.reverse.retransmits()
	s.mu.Lock()
	lasted := s.changes == which
	s.mu.Unlock()
	if lasted && !retransmits {
		s.fail(syscall.ETIMEDOUT)
	}
}

func (s *stream) retransmits() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.blocked == dropped && !s.lostAt.IsZero()
}

// acknowledged reports whether everything written has reached the other machine, read or not, and the sender has the acknowledgement.
func (s *stream) acknowledged() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.err == nil && s.lostAt.IsZero() && s.unacked.IsZero() && !s.last.After(time.Now())
}

// backsOff reports whether three retransmissions in a row went unanswered.
func (s *stream) backsOff() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	overdue := func(sent time.Time) bool { return !sent.IsZero() && time.Since(sent) >= threeRetransmissions }
	return overdue(s.lostAt) || overdue(s.unacked) || time.Now().Before(s.retry)
}
