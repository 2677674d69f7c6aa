// Package hang kills a helper process that has stopped responding. Its supervisor then restarts it, as after a crash.
//
// A slow process must survive, because its successor would be no faster. So the watchdog counts its own checks instead of reading the clock, which
// discounts a pause of the whole host, and it does not count a check at which the process waits for a CPU or a disk.
package hang

import (
	"context"
	"log/slog"
	"sync/atomic"
	"syscall"
	"time"

	"shoal/internal/sleep"
	"shoal/internal/sysmon"
)

const (
	// Interval is the time between two checks.
	Interval = 2 * time.Second
	// Limit is how long an idle or stopped process may leave a ping unanswered.
	Limit = 10 * time.Second
	// spinLimit is how much CPU time a process may use without responding before being busy no longer excuses it.
	spinLimit = 2 * time.Minute
)

// Target is a supervised process, across its restarts.
type Target struct {
	Name string
	// Hangs pings the process, and blocks until the response or the end of ctx. It returns true if the ping cannot be sent because the process
	// accepts nothing. Other errors are no sign of a hang: the process may be gone or too old for the ping, or the caller out of descriptors.
	Hangs func(ctx context.Context) bool
	// PID identifies the process that owes the response, or returns 0. It is called only while a ping is overdue.
	PID func() int
	Log *slog.Logger
}

// Watchdog watches one Target. The zero value is ready to use.
type Watchdog struct{ unresponsive atomic.Int64 }

// Unresponsive returns for how long the target has not responded, in counted checks. A restart resets it only if the new process responds.
func (w *Watchdog) Unresponsive() time.Duration { return time.Duration(w.unresponsive.Load()) }

// Run watches until ctx ends.
func (w *Watchdog) Run(ctx context.Context, target Target) { w.run(ctx, target, procfs{}) }

type kernel interface {
	sample(pid int) (sample, error)
	signal(pid int, signal syscall.Signal)
}

func (w *Watchdog) run(ctx context.Context, target Target, k kernel) {
	var pinging, overdue atomic.Bool
	var s suspect
	for sleep.For(ctx, sysmon.Together(Interval)) == nil {
		if overdue.Swap(true) {
			w.check(&s, target, k)
		} else {
			if s.silent < Limit { // otherwise the kill has ended the ping
				w.unresponsive.Store(0)
			}
			s = suspect{}
		}
		if !pinging.Swap(true) {
			go func() {
				overdue.Store(target.Hangs(ctx))
				pinging.Store(false)
			}()
		}
	}
}

// suspect is a process with an overdue ping.
type suspect struct {
	pid    int
	cpu    time.Duration // at the first check
	silent time.Duration
}

func (w *Watchdog) check(s *suspect, target Target, k kernel) {
	pid := target.PID()
	if pid <= 0 { // its supervisor has failed to restart the process
		w.unresponsive.Add(int64(Interval))
		return
	}
	now, err := k.sample(pid)
	if err != nil {
		return // the process has exited
	}
	if pid != s.pid {
		*s = suspect{pid: pid, cpu: now.cpu}
	}
	if s.silent < Limit && !now.stopped && (now.blocked || now.runnable && now.cpu-s.cpu < spinLimit) {
		return
	}
	s.silent += Interval
	w.unresponsive.Add(int64(Interval))
	if s.silent == Limit {
		target.Log.Error(target.Name+" does not respond, killing it", "pid", pid, "after", s.silent)
	}
	switch {
	case s.silent == Limit && !now.stopped:
		k.signal(pid, syscall.SIGQUIT) // logs the goroutines' stacks
	case s.silent >= Limit:
		k.signal(pid, syscall.SIGKILL)
	}
}
