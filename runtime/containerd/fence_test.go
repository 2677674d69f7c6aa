//go:build linux

package containerd_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"shoal/internal/testkit/polling"
	"shoal/runtime/containerd"
	"shoal/runtime/containerd/fence"
	"shoal/runtime/engine"
)

// renew is a peer whose lease is renewed until stop is called.
func (h *host) renew() (stop func()) {
	done, ended := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(ended)
		for {
			if err := h.engine.Renewed(time.Now()); err != nil {
				h.t.Error(err)
			}
			select {
			case <-done:
				return
			case <-time.After(200 * time.Millisecond):
			}
		}
	}()
	var once sync.Once
	stop = func() {
		once.Do(func() { close(done) })
		<-ended
	}
	h.t.Cleanup(stop)
	return stop
}

func running(pid int) bool { return unix.Kill(pid, 0) == nil }

// TestSilentPeerIsFenced lets the peer die, and keeps containerd itself from
// doing anything, with the limit that is used in earnest.
func TestSilentPeerIsFenced(t *testing.T) {
	h := newHost(t, func(c *containerd.Config) { c.Lease = true })
	identity := h.sandbox(func(s *engine.SandboxSpec) { s.Identity = true })
	created, err := h.engine.Create(t.Context(), h.spec(identity, "stubborn"))
	if err != nil {
		t.Fatal(err)
	}
	if _, err := h.engine.Start(t.Context(), created.ID); !errors.Is(err, engine.ErrUnavailable) {
		t.Errorf("started before the first renewal: %v", err)
	}
	stop := h.renew()
	eventually(t, "the lease lets it start", func() error {
		_, err := h.engine.Start(t.Context(), created.ID)
		return err
	})
	one := h.state(created.ID)
	shared := h.sandbox(func(s *engine.SandboxSpec) { s.Identity, s.ShareProcessNamespace = true, true })
	withPause := h.spec(shared, "stubborn")
	withPause.SharePID = true
	two := h.run(withPause)
	other := h.run(h.spec(h.sandbox(nil), "stubborn"))
	exempt := h.sandbox(func(s *engine.SandboxSpec) { s.Identity = true })
	if err := h.engine.Exempt(exempt, true); err != nil {
		t.Fatal(err)
	}
	spared := h.run(h.spec(exempt, "stubborn"))
	late := h.sandbox(nil) // For 0.7: it becomes an only writer after the upgrade
	three := h.run(h.spec(late, "stubborn"))
	if err := h.engine.Exempt(late, false); err != nil {
		t.Fatal(err)
	}

	stop()
	last := time.Now()
	if err := h.engine.Close(); err != nil { // the peer is dead
		t.Fatal(err)
	}
	// wall time: only the time shows that the real daemon's watchdog has this limit
	polling.Until(t, 5*time.Millisecond, fence.KillAfter+3*time.Second, "containers that must not run twice end with the peer's lease",
		func(context.Context) error {
			if running(one.PID) || running(two.PID) || running(three.PID) {
				return errors.New("one runs")
			}
			return nil
		})
	if silent := time.Since(last); silent < fence.KillAfter-time.Second {
		t.Errorf("killed %s after the last renewal", silent)
	}
	if !running(other.PID) {
		t.Error("a container that may run twice was killed")
	}

	// The next peer finds it so, and starts again once its lease is renewed.
	h.open()
	for _, id := range []string{one.ID, two.ID} {
		if state := h.waitExit(id); state.ExitCode != 137 {
			t.Errorf("state %+v", state)
		}
	}
	next := h.spec(identity, "sleep")
	next.Attempt = 1
	withPause.Attempt = 1
	if created, err = h.engine.Create(t.Context(), next); err != nil {
		t.Fatal(err)
	}
	if _, err := h.engine.Start(t.Context(), created.ID); !errors.Is(err, engine.ErrUnavailable) {
		t.Errorf("started although the lease is old: %v", err)
	}
	restarted := h.spec(exempt, "sleep")
	restarted.Attempt = 1
	sparedAgain := h.run(restarted)
	h.renew()
	eventually(t, "the lease lets it start", func() error {
		_, err := h.engine.Start(t.Context(), created.ID)
		return err
	})
	second := h.run(withPause)
	again := h.state(created.ID)
	// For two looks of the watchdog.
	polling.Throughout(t, 100*time.Millisecond, 1200*time.Millisecond, "nothing is killed while the lease is renewed", func() error {
		for _, state := range []engine.ContainerState{again, second, other, spared, sparedAgain} {
			if !running(state.PID) {
				return fmt.Errorf("it was: %+v", state)
			}
		}
		return nil
	})

	if err := h.engine.RemoveSandbox(t.Context(), identity); err != nil {
		t.Fatal(err)
	}
	if _, err := os.Stat(filepath.Join(h.stateDir, "fence", identity)); err == nil {
		t.Error("a removed pod is still listed")
	}
}

// TestWhoIsExpelledStaysOut: a pod that has lost its volume is not started again, although the node's lease is as good as ever.
func TestWhoIsExpelledStaysOut(t *testing.T) {
	t.Parallel()
	h := newHost(t, nil)
	uid, dir := h.sandbox(func(s *engine.SandboxSpec) { s.Identity = true }), fence.Dir(h.stateDir)
	first := h.run(h.spec(uid, "stubborn"))
	listed, err := dir.Pod(uid)
	if err = errors.Join(err, dir.Expel(listed)); err != nil {
		t.Fatal(err)
	}
	if state := h.waitExit(first.ID); state.ExitCode != 137 {
		t.Errorf("state %+v", state)
	}
	next := h.spec(uid, "sleep")
	next.Attempt = 1
	created, err := h.engine.Create(t.Context(), next)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := h.engine.Start(t.Context(), created.ID); !errors.Is(err, engine.ErrUnavailable) {
		t.Errorf("it is started again: %v", err)
	}
	if err := h.engine.RemoveSandbox(t.Context(), uid); err != nil || dir.Barred(uid) {
		t.Errorf("a removed pod is still barred: %v", err)
	}
}

// TestRestartedDaemonFences: the age counts from the renewal, not from the
// watchdog's start.
func TestRestartedDaemonFences(t *testing.T) {
	h := newHost(t, nil)
	uid := h.sandbox(func(s *engine.SandboxSpec) { s.Identity = true })
	state := h.run(h.spec(uid, "stubborn")) // no heartbeat: nothing is held back
	if err := h.engine.Renewed(time.Now().Add(-fence.KillAfter + 2*time.Second)); err != nil {
		t.Fatal(err)
	}
	begun := time.Now()
	h.killDaemon()
	eventually(t, "the container is killed", func() error {
		if running(state.PID) {
			return errors.New("it runs")
		}
		return nil
	})
	if took := time.Since(begun); took >= fence.KillAfter { // wall time: a watchdog that counted from its start would need that long
		t.Errorf("it took %s", took)
	}
	h.waitExit(state.ID)
}

// TestHangingContainerdFences: a daemon whose containerd waits for a database
// that another holds, for ever, still watches.
func TestHangingContainerdFences(t *testing.T) {
	t.Parallel()
	h := newHost(t, nil)
	uid := h.sandbox(func(s *engine.SandboxSpec) { s.Identity = true })
	state := h.run(h.spec(uid, "stubborn"))
	listed, err := fence.Dir(h.stateDir).Pods()
	if err != nil || len(listed) != 1 || listed[0].UID != uid {
		t.Fatalf("list %+v, %v", listed, err)
	}
	dir := t.TempDir()
	if err := errors.Join(fence.Dir(dir).Add(listed[0]), fence.Dir(dir).Renewed(time.Now())); err != nil {
		t.Fatal(err)
	}
	socket := filepath.Join(dir, "c.sock")
	command := exec.Command(programs.daemon, "--root", filepath.Join(h.dataDir, "containerd"), "--state", filepath.Join(dir, "c"),
		"--address", socket, "--shim-sockets", filepath.Join(dir, "s"), "--fence", dir, "--fence-after", "1s")
	if err := command.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := command.Process.Kill(); err != nil {
			t.Error(err)
		}
		_ = command.Wait() // killed
	})
	eventually(t, "the container is killed", func() error {
		if running(state.PID) {
			return errors.New("it runs")
		}
		return nil
	})
	if _, err := os.Stat(socket); err == nil {
		t.Error("containerd did not hang")
	}
	h.waitExit(state.ID)
}

// TestFreezablePodSurvivesItsPeer has the watchdog freeze two pods. The next peer thaws one and kills the other, which then starts again. A third
// is removed while it is frozen, with the pause process of its shared PID namespace.
func TestFreezablePodSurvivesItsPeer(t *testing.T) {
	t.Parallel()
	h := newHost(t, func(c *containerd.Config) { c.Lease = true })
	check := func(errs ...error) {
		t.Helper()
		if err := errors.Join(errs...); err != nil {
			t.Fatal(err)
		}
	}
	var pods []engine.ContainerState
	for i := range 3 {
		check(h.engine.Renewed(time.Now().Add(time.Minute)))
		uid := h.sandbox(func(s *engine.SandboxSpec) { s.Identity, s.ShareProcessNamespace = true, i == 2 })
		check(h.engine.SetFreezable(uid, true))
		spec := h.spec(uid, "stubborn")
		spec.SharePID = i == 2
		pods = append(pods, h.run(spec))
	}
	kept, killed, removed := pods[0], pods[1], pods[2]
	check(h.engine.Renewed(time.Now().Add(-fence.KillAfter)), h.engine.Close())
	h.open()
	eventually(t, "the watchdog freezes the pods", func() error {
		if frozen := h.engine.Frozen(); len(frozen) != 3 || frozen[0].Reason != engine.FrozenByNodeLease {
			return fmt.Errorf("frozen: %v", frozen)
		}
		return nil
	})
	if err := h.engine.Thaw(kept.PodUID); !errors.Is(err, engine.ErrUnavailable) {
		t.Errorf("thawed without a lease: %v", err)
	}
	check(h.engine.KillPod(killed.PodUID), h.engine.RemoveSandbox(t.Context(), removed.PodUID))
	if state := h.waitExit(killed.ID); state.ExitCode != 137 || running(removed.PID) {
		t.Errorf("state %+v; the removed pod runs: %t", state, running(removed.PID))
	}
	check(h.engine.Renewed(time.Now().Add(time.Minute)))
	eventually(t, "the pod is thawed", func() error { // the watchdog may be finishing its last check
		if err := h.engine.Thaw(kept.PodUID); err != nil || len(h.engine.Frozen()) > 0 {
			return fmt.Errorf("frozen: %v, %w", h.engine.Frozen(), err)
		}
		return nil
	})
	if state := h.state(kept.ID); state.PID != kept.PID || state.Status != engine.StatusRunning {
		t.Errorf("the thawed container is %+v", state)
	}
	next := h.spec(killed.PodUID, "sleep")
	next.Attempt = 1
	h.run(next)
}
