// Package sysmon reduces the wakeups of the Go runtime's monitor thread (sysmon), and aligns periodic timers.
//
// While goroutines run, sysmon checks every 20 µs for Ps that are blocked in system calls, and backs off only after a quiet period. A process that
// alternates between short work and I/O never has that period: in a peer under load, sysmon causes about a third of all context switches. Avoiding
// most of them makes writes about a fifth faster.
package sysmon

import (
	"errors"
	"fmt"
	"math"
	"os"
	"strconv"
	"time"
)

// slack is the timer slack of the monitor thread: the kernel may wake the thread this much later than requested. At worst, that delays a
// goroutine whose P is blocked in a system call while no other P is free, or one that waits for the preemption of another after 10 ms.
const slack = 2 * time.Millisecond

// defaultSlack is the kernel's default timer slack.
const defaultSlack = 50 * time.Microsecond

// Quiet raises the timer slack of the monitor thread, which starts no processes, so no container inherits the slack. It needs CAP_SYS_NICE.
//
// All other threads get the default. A thread that the monitor starts inherits its slack, and passes that on to a binary that it executes.
func Quiet() error {
	monitor, err := findMonitor()
	if err != nil {
		return fmt.Errorf("find the runtime's monitor thread: %w", err)
	}
	return errors.Join(resetOthers(monitor), setSlack(monitor, slack))
}

// resetOthers gives every thread but the monitor the default slack. A new thread inherits its parent's slack, so the loop runs until it finds
// no new thread.
func resetOthers(monitor int) error {
	done := map[int]bool{monitor: true}
	for {
		all, err := threads()
		if err != nil {
			return err
		}
		before := len(done)
		for _, thread := range all {
			if !done[thread] {
				_ = setSlack(thread, defaultSlack) // the thread may have exited
				done[thread] = true
			}
		}
		if len(done) == before {
			return nil
		}
	}
}

func threads() ([]int, error) {
	entries, err := os.ReadDir("/proc/self/task")
	if err != nil {
		return nil, err
	}
	ids := make([]int, len(entries))
	for i, e := range entries {
		if ids[i], err = strconv.Atoi(e.Name()); err != nil {
			return nil, err
		}
	}
	return ids, nil
}

func setSlack(thread int, late time.Duration) error {
	return os.WriteFile(slackFile(thread), strconv.AppendInt(nil, late.Nanoseconds(), 10), 0)
}

func slackFile(thread int) string { return fmt.Sprintf("/proc/%d/timerslack_ns", thread) }

// findMonitor returns the ID of the monitor thread. The runtime starts it before all other threads, so it has the first ID after the PID,
// allowing for wraparound.
func findMonitor() (int, error) {
	all, err := threads()
	if err != nil {
		return 0, err
	}
	process := os.Getpid()
	thread, least := 0, uint32(math.MaxUint32)
	for _, id := range all {
		if after := uint32(id - process); after != 0 && after < least { // a lower ID wraps to a very large number
			thread, least = id, after
		}
	}
	if thread == 0 {
		return 0, errors.New("there is no thread beside the first")
	}
	return thread, nil
}
