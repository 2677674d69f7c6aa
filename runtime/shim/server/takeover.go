//go:build linux

package server

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"strings"

	"github.com/opencontainers/runtime-spec/specs-go"

	"shoal/internal/pidfd"
	"shoal/runtime/containerd/shimapi"
	"shoal/runtime/shim/supervisor"
)

// takeOver continues where earlier servers have stopped.
//
// A container that has a marker but no descriptors was never started, or has lost its pipes because both processes of the shim died while the
// peer was down. It is killed and deleted, and requests for it wait until then.
func (s *server) takeOver(containers []shimapi.Container) error {
	for _, c := range containers {
		if err := s.resume(c); err != nil {
			return fmt.Errorf("container %s: %w", c.ID, err)
		}
	}
	entries, err := os.ReadDir(s.dir)
	if err != nil && len(containers) == 0 {
		return err
	}
	for _, entry := range entries {
		id, isMarker := strings.CutSuffix(entry.Name(), markerSuffix)
		if !isMarker || s.lookup(id) != nil {
			continue
		}
		var spec shimapi.Task
		content, err := os.ReadFile(s.marker(id))
		if err = errors.Join(err, json.Unmarshal(content, &spec)); err != nil {
			slog.Warn("could not read a container's marker", "container", id, "error", err)
			continue
		}
		t := s.add(newTask(id, spec))
		t.err = errNotFound
		go func() {
			defer close(t.ready)
			s.discard(t)
		}()
	}
	return nil
}

func (s *server) resume(c shimapi.Container) error {
	t := newTask(c.ID, c.Task)
	t.pid = c.PID
	for name, fd := range c.FDs {
		switch name {
		case supervisor.StatusFD:
			t.status = supervisor.Status(fd)
		case supervisor.ProcessFD:
			t.process = pidfd.FromFile(os.NewFile(uintptr(fd), name))
		default:
			t.files[name] = os.NewFile(uintptr(fd), name)
		}
	}
	output, err := t.openOutput()
	if err != nil {
		return err
	}
	s.add(t)
	copied := output.copy(t)
	go func() {
		// The predecessor died during the runtime's start command. Repeating the command could hang, and repeating the whole start could run the
		// program twice, so the container exits like one that was killed.
		if !t.status.Started() && s.stillCreated(t) {
			slog.Warn("killing a container whose start was interrupted", "container", t.id)
			t.killAll()
		}
		close(t.ready)
		s.watch(t, copied)
	}()
	return nil
}

func (s *server) stillCreated(t *task) bool {
	ctx, cancel := context.WithTimeout(context.Background(), commandLimit)
	defer cancel()
	var out bytes.Buffer
	var state specs.State
	err := s.command(ctx, t, &out, "state", t.id)
	return err != nil || json.Unmarshal(out.Bytes(), &state) != nil || state.Status != specs.StateRunning && state.Status != specs.StateStopped
}
