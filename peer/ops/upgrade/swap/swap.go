// Package swap replaces a running peer's binary, restarts the peer, and rolls back if the new version does not become healthy. It runs in a separate
// process, of the old or the new version, so it also handles a binary that does not start at all, and peers of the first release, which can only be
// stopped.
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
	"shoal/peer/ops/adminapi"
	"shoal/peer/ops/upgrade"
)

// Times within which a new program has to come up.
const (
	// timeout is for one that runs: it may have long logs to read from a slow disk.
	timeout = 3 * time.Minute
	often   = 100 * time.Millisecond
	// processes that a service manager has started one after the other are enough to know.
	processes = 4
)

// Swap is one exchange on this host.
type Swap struct {
	Socket string // the peer's, for administration
	Client *adminapi.Client
	Next   upgrade.Program
	Say    func(line string)

	ailed string // what was wrong before, which is not the new program's fault
}

// Program is where the program of the peer on a socket is.
func Program(ctx context.Context, socket string) (path string, err error) {
	p, err := find(ctx, socket)
	if err != nil {
		return "", err
	}
	return p.program, p.close()
}

// Run returns nil when the new program runs in good health. With an error the former one does, or the error says that not even that worked.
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
		s.ailed = running.Busy
	}
	if err := keep(old); err != nil {
		return fmt.Errorf("save the running binary: %w; nothing was changed", err)
	}
	if err := put(old.program+upgrade.Next, old.program); err != nil {
		return fmt.Errorf("install the new binary: %w; nothing was changed", err)
	}
	s.Say("restarting as version " + s.Next.Version)
	now, err := s.restart(ctx, old)
	if err == nil {
		now, err = s.comesUp(ctx, now, before.Started, s.healthy)
	}
	if err == nil {
		return nil
	}
	s.Say(fmt.Sprintf("version %s did not become healthy and is rolled back: %v", s.Next.Version, err))
	if back := s.back(now, before.Started); back != nil {
		return fmt.Errorf("%w; the rollback to version %s failed too: %w", err, before.Version, back)
	}
	return fmt.Errorf("%w; version %s runs again", err, before.Version)
}

// restart asks the peer to become the new program itself, which keeps its process, and ends it if it cannot.
func (s *Swap) restart(ctx context.Context, old *process) (*process, error) {
	err := s.Client.Restart(ctx)
	if errors.Is(err, adminapi.ErrUnknownCall) {
		return old.restart(ctx)
	}
	return old, err
}

// back puts the former program in its place again, also when whoever has asked for the new one has gone.
func (s *Swap) back(now *process, started time.Time) error {
	ctx := context.Background()
	if err := errors.Join(atomicfile.Duplicate(now.program+upgrade.Previous, now.program+upgrade.Next), put(now.program+upgrade.Next, now.program)); err != nil {
		return err
	}
	now, err := now.restart(ctx)
	if err != nil {
		return err
	}
	_, err = s.comesUp(ctx, now, started, func(context.Context) error { return nil })
	return err
}

// comesUp waits until a peer that began after the given moment answers and is healthy. It returns the process that serves the peer now.
func (s *Swap) comesUp(ctx context.Context, now *process, before time.Time, healthy func(context.Context) error) (*process, error) {
	limit, seen := time.Now().Add(timeout), 0
	for {
		err := s.judge(ctx, before, healthy)
		if err == nil {
			return now, nil
		}
		pid, gone := owner(s.Socket)
		switch {
		case ctx.Err() != nil:
			return now, errors.New("interrupted")
		case time.Now().After(limit):
			return now, fmt.Errorf("it is not healthy after %s: %w", timeout, err)
		case gone == nil && pid != now.pid:
			if next, err := describe(ctx, pid); err == nil {
				next.program, next.unit = now.program, now.unit
				now = next
				seen++
			}
		case gone != nil && now.ended(0): // a service manager would start it again and again
			return now, errors.New("it exits at startup: the peer's log has the reason")
		}
		if seen >= processes {
			return now, errors.New("it is in a crash loop: the peer's log has the reason")
		}
		select {
		case <-ctx.Done():
		case <-time.After(often):
		}
	}
}

// judge asks the peer once.
func (s *Swap) judge(ctx context.Context, before time.Time, healthy func(context.Context) error) error {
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

// healthy judges the new program.
func (s *Swap) healthy(ctx context.Context) error {
	running, err := s.Client.Program(ctx, "")
	if errors.Is(err, adminapi.ErrUnknownCall) { // an older one
		status, err := s.Client.Status(ctx)
		if err == nil && !status.Ready {
			err = errors.New("its API is not ready")
		}
		return err
	}
	switch {
	case err != nil:
		return err
	case running.Digest != s.Next.Digest:
		return fmt.Errorf("the peer runs version %s, with SHA-256 %.12s", running.Version, running.Digest)
	case running.Busy != "" && running.Busy != s.ailed:
		return errors.New(running.Busy)
	}
	return nil
}

// keep leaves the program that runs beside the new one.
func keep(old *process) error {
	previous := old.program + upgrade.Previous
	running, err := os.Stat(old.image())
	if err != nil {
		return err
	}
	if kept, err := os.Stat(previous); err == nil && os.SameFile(kept, running) {
		return nil // of another peer on this host, or of an upgrade that was interrupted
	}
	if there, err := os.Stat(old.program); err == nil && os.SameFile(there, running) {
		return atomicfile.Duplicate(old.program, previous)
	}
	return atomicfile.Duplicate(old.image(), previous) // its file was replaced since it began
}

// put moves a program to its place, and returns when that is on the disk.
func put(from, to string) error {
	if err := os.Rename(from, to); err != nil {
		return err
	}
	return atomicfile.SyncDir(filepath.Dir(to))
}
