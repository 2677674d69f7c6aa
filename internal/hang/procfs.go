package hang

import (
	"bytes"
	"fmt"
	"os"
	"syscall"
	"time"

	"shoal/internal/cputime"
)

// sample is the state of a process. Each flag is set if it applies to any thread.
type sample struct {
	runnable bool // uses a CPU, or waits for one
	blocked  bool // waits for a disk, or for a page
	stopped  bool // by a signal
	cpu      time.Duration
}

type procfs struct{}

func (procfs) sample(pid int) (s sample, err error) {
	threads, err := os.ReadDir(fmt.Sprintf("/proc/%d/task", pid))
	if err != nil {
		return s, err
	}
	for _, thread := range threads {
		stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/task/%s/stat", pid, thread.Name()))
		state := bytes.LastIndexByte(stat, ')') + 2 // follows the name
		if err != nil || state >= len(stat) {
			continue // the thread has exited
		}
		switch stat[state] {
		case 'R':
			s.runnable = true
		case 'D':
			s.blocked = true
		case 'T':
			s.stopped = true
		}
	}
	s.cpu, err = cputime.Of(pid)
	return s, err
}

func (procfs) signal(pid int, signal syscall.Signal) {
	_ = syscall.Kill(pid, signal) // the process may have exited
}
