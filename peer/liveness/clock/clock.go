// Package clock provides the cluster clock and detects clock skew.
//
// One peer writes a record with an expiry time and another peer expires it, so both use the same clock: the median of all peers' clocks
// ([Clock.Now]). A peer learns its offset with each lease renewal (package lease has the rules, package heartbeat the exchange). Between renewals it
// compares the wall clock with the monotonic clock, so a jump is detected immediately. A peer with too much skew accepts no writes ([Clock.Problem])
// and leads no shard ([Clock.WentOff]).
//
// Code that only measures durations does not use this clock.
package clock

import (
	"log/slog"
	"sync"
	"time"

	"shoal/consensus/store"
	"shoal/peer/health/problems"
	"shoal/peer/liveness/lease"
)

var processStart = time.Now()

// Clock is lease.Clock on a host's real clocks. It is safe for concurrent use.
type Clock struct {
	wall func() time.Time
	// wentOff wakes the loop that transfers leaderships.
	wentOff chan struct{}

	mu    sync.Mutex
	clock lease.Clock
	off   bool // Report has logged a clock skew
}

// New returns the clock of a machine with the given wall clock, which may be wrong and jump; nil is the host's.
func New(wall func() time.Time) *Clock {
	if wall == nil {
		wall = time.Now
	}
	return &Clock{wall: wall, wentOff: make(chan struct{}, 1)}
}

// Moment is the current time by the wall clock and the monotonic clock.
func (c *Clock) Moment() lease.Moment {
	return lease.Moment{Wall: c.wall().Round(0), Up: time.Since(processStart)}
}

// Now returns the cluster's time: the wall clock, corrected by its last known offset from the peers' median.
func (c *Clock) Now() time.Time {
	ahead, _ := c.Ahead()
	return c.wall().Round(0).Add(-ahead) // a monotonic reading would hide jumps
}

// Note records a measurement of this clock's offset.
func (c *Clock) Note(v lease.Verdict, at lease.Moment) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.clock.Note(v, at)
}

// Ahead is how far this clock is ahead of the median; known is false before the first measurement. It is consensus.Config.Offset.
func (c *Clock) Ahead() (by time.Duration, known bool) { return c.aheadAt(c.Moment()) }

func (c *Clock) aheadAt(now lease.Moment) (by time.Duration, known bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.clock.Ahead(now)
}

// Heard reports whether the meta leader has just responded to a renewal. Until then, a node that was marked lost must not report itself
// ready: the leader would mark the node again at once, and each mark restarts the delay before the node's pods are evicted.
func (c *Clock) Heard() bool { return c.HeardWithin(lease.HeardWithin) }

// HeardWithin reports whether the meta leader has responded to a renewal that was requested at most age ago.
func (c *Clock) HeardWithin(age time.Duration) bool {
	now := c.Moment()
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.clock.HeardWithin(age, now)
}

// Problem describes a skew that keeps this peer from writing, "" if there is none.
func (c *Clock) Problem() string {
	if ahead, known := c.Ahead(); known {
		if off := store.CheckOffset(ahead); off != nil {
			return problems.Clock.Say(off)
		}
	}
	return ""
}

// WentOff receives when Report has found the clock too far off.
func (c *Clock) WentOff() <-chan struct{} { return c.wentOff }

// Report logs when the clock skew exceeds the limit and when it is within the limit again, once per transition.
func (c *Clock) Report(log *slog.Logger) {
	problem := c.Problem()
	c.mu.Lock()
	was := c.off
	c.off = problem != ""
	c.mu.Unlock()
	switch {
	case problem != "" && !was:
		log.Error(problem)
		select {
		case c.wentOff <- struct{}{}:
		default:
		}
	case problem == "" && was:
		log.Info("this peer's clock is right again")
	}
}
