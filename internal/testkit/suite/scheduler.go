package main

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/semaphore"
)

// scheduler runs tests beside each other, and reports them as `go test -v` reports packages.
type scheduler struct {
	// width is how many slots there are. Most tests take one.
	width int
	// deadline is when the last test and its retry should have ended; zero if there is none.
	deadline time.Time
	run      func(test) (output string, err error)
	out      io.Writer

	mu              sync.Mutex
	running, failed []test
}

// runAll starts the tests in their order, and names those for which no time was left. It returns an error if a test has failed.
func (s *scheduler) runAll(tests []test) error {
	slots := semaphore.NewWeighted(int64(s.width))
	var running sync.WaitGroup
	var left []string
	for _, t := range tests {
		if !s.fits(t) {
			left = append(left, t.String())
			continue
		}
		weight := s.weight(t)
		if err := slots.Acquire(context.Background(), weight); err != nil {
			return err
		}
		if !s.fits(t) { // it had to wait
			slots.Release(weight)
			left = append(left, t.String())
			continue
		}
		s.mu.Lock()
		s.running = append(s.running, t)
		s.mu.Unlock()
		running.Go(func() {
			s.report(t)
			slots.Release(weight)
		})
	}
	running.Wait()
	if len(left) > 0 {
		fmt.Fprintf(s.out, "not run, for lack of time (%d of %d): %s\n", len(left), len(tests), strings.Join(left, " "))
	}
	if len(s.failed) > 0 {
		return fmt.Errorf("failed: %v", s.failed)
	}
	return nil
}

// weight returns how many slots a test takes.
func (s *scheduler) weight(t test) int64 {
	switch {
	case t.alone:
		return int64(s.width)
	case t.heavy:
		return int64(min(2, s.width))
	}
	return 1
}

// fits reports whether a test that starts now leaves time for the retries: those of all failed tests, and that of the longest test that may
// still fail.
func (s *scheduler) fits(t test) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	retries := t.expected
	for _, other := range s.running {
		retries = max(retries, other.expected)
	}
	for _, other := range s.failed {
		retries += other.expected
	}
	return s.deadline.IsZero() || t.expected+retries <= time.Until(s.deadline)
}

func (s *scheduler) report(t test) {
	begun := time.Now()
	output, err := s.run(t)
	took := time.Since(begun).Seconds()
	s.mu.Lock()
	defer s.mu.Unlock()
	s.running = slices.DeleteFunc(s.running, func(other test) bool { return other.String() == t.String() })
	if err != nil {
		s.failed = append(s.failed, t)
		fmt.Fprintf(s.out, "%s\nFAIL\t%s\t%.1fs\t%v\n", output, t.result(), took, err)
		return
	}
	fmt.Fprintf(s.out, "%s\nok  \t%s\t%.1fs\n", output, t.result(), took)
}
