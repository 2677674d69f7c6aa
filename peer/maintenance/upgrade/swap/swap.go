// Package swap replaces a running peer's binary, restarts the peer, and rolls back if the new version does not become healthy. It runs in a separate
// process of the old version, so it also handles a binary that does not start at all.
//
// Pods are not affected: a restarted peer adopts their containers, addresses and rules.
package swap

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"shoal/internal/atomicfile"
	"shoal/peer/maintenance/upgrade"
	"shoal/peer/wire/adminapi"
)

// Limits on the wait for a new binary to become healthy.
const (
	// timeout applies to a process that keeps running. It may have to read long raft logs from a slow disk.
	timeout      = 3 * time.Minute
	pollInterval = 100 * time.Millisecond
	// crashLoopStarts is the number of consecutive starts by a service manager that counts as a crash loop.
	crashLoopStarts = 4
)

// Swap is one replacement of the peer's binary on this host.
type Swap struct {
	Socket string // the peer's admin socket
	Client *adminapi.Client
	Next   upgrade.Program
	Say    func(line string)

	priorProblem string // the peer's health problem before the swap, which does not count against the new binary
}

// Run replaces the binary, and returns nil once the new binary is healthy. After an error the previous binary runs, unless the
// error says that the rollback failed too.
func (s *Swap) Run(ctx context.Context) error {
	old, err := find(ctx, s.Socket)
	if err != nil {
		return fmt.Errorf("find the process of the peer: %w", err)
	}
	defer old.close() //nolint:errcheck // it is not needed any more
	before, err := s.Client.Status(ctx)
	if err != nil {
		return err
	}
	if running, err := s.Client.Program(ctx, ""); err == nil {
		s.priorProblem = running.Busy
	}
	if err := savePrevious(old); err != nil {
		return fmt.Errorf("save the running binary: %w; nothing was changed", err)
	}
	if err := install(old.program+upgrade.Next, old.program); err != nil {
		return fmt.Errorf("install the new binary: %w; nothing was changed", err)
	}
	s.Say("restarting as version " + s.Next.Version)
	now := old
	err = s.Client.Restart(ctx) // the peer execs the new binary, and so keeps its PID
	if err == nil {
		now, err = s.waitHealthy(ctx, now, before.Started, s.healthy)
	}
	if err == nil {
		return nil
	}
	s.Say(fmt.Sprintf("version %s did not become healthy and is rolled back: %v", s.Next.Version, err))
	if back := s.rollBack(now, before.Started); back != nil {
		return fmt.Errorf("%w; the rollback to version %s failed too: %w", err, before.Version, back)
	}
	return fmt.Errorf("%w; version %s runs again", err, before.Version)
}

// rollBack restores and restarts the previous binary. It takes no context, because it must finish even if the upgrade was canceled.
func (s *Swap) rollBack(now *process, started time.Time) error {
	ctx := context.Background()
	staged := now.program + upgrade.Next
	if err := errors.Join(atomicfile.Duplicate(now.program+upgrade.Previous, staged), install(staged, now.program)); err != nil {
		return err
	}
	now, err := now.restart(ctx)
	if err != nil {
		return err
	}
	_, err = s.waitHealthy(ctx, now, started, func(context.Context) error { return nil })
	return err
}

// waitHealthy waits until the peer reports a start time other than before and is healthy. It returns the process that now runs the peer.
func (s *Swap) waitHealthy(ctx context.Context, now *process, before time.Time, healthy func(context.Context) error) (*process, error) {
	limit, seen := time.Now().Add(timeout), 0
	for {
		err := s.checkRestarted(ctx, before, healthy)
		if err == nil {
			return now, nil
		}
		pid, dialErr := listenerPID(s.Socket)
		switch {
		case ctx.Err() != nil:
			return now, errors.New("interrupted")
		case time.Now().After(limit):
			return now, fmt.Errorf("it is not healthy after %s: %w", timeout, err)
		case dialErr == nil && pid != now.pid:
			if next, err := describe(ctx, pid); err == nil {
				next.program, next.unit = now.program, now.unit
				now = next
				seen++
			}
		case dialErr != nil && now.waitExit(0): // a service manager would restart it in a loop
			return now, errors.New("it exits at startup: the peer's log has the reason")
		}
		if seen >= crashLoopStarts {
			return now, errors.New("it is in a crash loop: the peer's log has the reason")
		}
		select {
		case <-ctx.Done():
		case <-time.After(pollInterval):
		}
	}
}

// checkRestarted checks once that the peer has restarted and is healthy.
func (s *Swap) checkRestarted(ctx context.Context, before time.Time, healthy func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	status, err := s.Client.Status(ctx)
	if err != nil {
		return err
	}
	if status.Started.Equal(before) {
		return errors.New("the peer has not restarted")
	}
	return healthy(ctx)
}

// healthy returns nil if the peer runs the new binary and has no health problem that it did not have before.
func (s *Swap) healthy(ctx context.Context) error {
	running, err := s.Client.Program(ctx, "")
	switch {
	case err != nil:
		return err
	case running.Digest != s.Next.Digest:
		return fmt.Errorf("the peer runs version %s, with SHA-256 %.12s", running.Version, running.Digest)
	case running.Busy != "" && running.Busy != s.priorProblem:
		return errors.New(running.Busy)
	}
	return nil
}

// savePrevious saves the running binary under the suffix upgrade.Previous, for a rollback.
func savePrevious(old *process) error {
	previous := old.program + upgrade.Previous
	running, err := os.Stat(old.image())
	if err != nil {
		return err
	}
	if kept, err := os.Stat(previous); err == nil && os.SameFile(kept, running) {
		return nil // already saved for another peer on this host, or by an interrupted upgrade
	}
	if there, err := os.Stat(old.program); err == nil && os.SameFile(there, running) {
		return atomicfile.Duplicate(old.program, previous)
	}
	return atomicfile.Duplicate(old.image(), previous) // the file was replaced after the process started
}

// install renames a binary into place, and syncs the directory.
func install(from, to string) error {
	if err := os.Rename(from, to); err != nil {
		return err
	}
	return atomicfile.SyncDir(filepath.Dir(to))
}
