//go:build linux

package containerd_test

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"testing"

	"golang.org/x/sys/unix"

	"shoal/runtime/containerd"
	"shoal/runtime/containerd/shimapi"
	"shoal/runtime/engine"
)

func (h *host) waitShims(count int) {
	h.t.Helper()
	eventually(h.t, fmt.Sprintf("%d shims", count), func() error {
		if servers, supervisors := h.shimProcesses(shimServer), h.shimProcesses(shimSupervisor); len(servers) != count || len(supervisors) != count {
			return fmt.Errorf("servers %v, supervisors %v", servers, supervisors)
		}
		return nil
	})
}

// TestShimOfAnEarlierBuild keeps its containers over an upgrade, and exits with the last one.
func TestShimOfAnEarlierBuild(t *testing.T) {
	h := newHost(t, nil)
	h.waitShims(0)
	old := h.runNumbered(2)
	upgraded := filepath.Join(h.dataDir, "peer-shim-upgraded")
	copyProgram(t, programs.shim, upgraded)
	h.change = func(c *containerd.Config) { c.Shim = upgraded }
	h.reopen()
	sidecar := h.spec(old[0].PodUID, "sleep")
	sidecar.Name, sidecar.LogPath = "sidecar", sidecar.LogPath+".sidecar"
	if program, err := os.Readlink(fmt.Sprintf("/proc/%d/exe", parent(t, h.run(sidecar).PID))); err != nil || program != upgraded {
		t.Errorf("a new container is a child of %s, %v", program, err)
	}
	h.waitShims(2)
	h.stopAndCheck(old)
	h.waitShims(1)
	if err := h.engine.RemoveSandbox(t.Context(), old[0].PodUID); err != nil {
		t.Fatal(err)
	}
	h.reopen()
	h.waitShims(0)
}

// For 0.7: it leaves a decoy sandbox for each shim.
func TestDecoySandboxIsRemoved(t *testing.T) {
	t.Parallel()
	h := newHost(t, nil)
	state := h.run(h.spec(h.sandbox(nil), "sleep"))
	sockets, err := filepath.Glob(filepath.Join(h.stateDir, "h", "*", shimapi.Socket))
	if err != nil || len(sockets) != 1 {
		t.Fatalf("the shims' sockets: %q, %v", sockets, err)
	}
	decoy := filepath.Join(h.stateDir, "p", ".shim-"+filepath.Base(filepath.Dir(sockets[0])))
	link, foreign := filepath.Join(h.stateDir, "s", "0123456789abcdef01234567"), filepath.Join(h.stateDir, "s", "foreign")
	check(t, errors.Join(os.Mkdir(decoy, 0o700), os.MkdirAll(filepath.Dir(link), 0o700), os.Symlink(sockets[0], link)))
	check(t, unix.Mknod(foreign, unix.S_IFSOCK|0o600, 0))
	h.reopen()
	for path, stays := range map[string]bool{decoy: false, link: false, foreign: true, sockets[0]: true} {
		if _, err := os.Lstat(path); (err == nil) != stays {
			t.Errorf("%s: %v", path, err)
		}
	}
	if now := h.state(state.ID); now.Status != engine.StatusRunning || now.PID != state.PID {
		t.Errorf("after the upgrade: %+v", now)
	}
}

// TestShimIsSwept: uninstalling stops a shim for good, although its processes replace each other.
func TestShimIsSwept(t *testing.T) {
	t.Parallel()
	h := newHost(t, nil)
	waitOutput(h, h.run(h.spec(h.sandbox(nil), "sleep")), "sleeping")
	if err := errors.Join(h.engine.Close(), h.daemon.Close(false)); err != nil {
		t.Fatal(err)
	}
	if err := containerd.Sweep(t.Context(), containerd.SweepConfig{StateDir: h.stateDir, CgroupRoot: h.cgroupRoot}); err != nil {
		t.Error(err)
	}
	if left := pgrep("-f", h.stateDir+"/"); len(left) > 0 {
		t.Errorf("processes %v remain", left)
	}
	h.startDaemon() // for the teardown
	h.open()
}

func TestStandbyRuntime(t *testing.T) {
	t.Parallel()
	h := newHost(t, nil)
	h.run(h.spec(h.sandbox(nil), "sleep"))
	for _, killed := range []bool{false, true} {
		var standby []int
		eventually(t, "a runtime waits for the next container", func() error {
			if standby = pgrep("-P", strconv.Itoa(h.shim(shimServer)), "-f", "peer-runc standby"); len(standby) != 1 {
				return fmt.Errorf("processes %v", standby)
			}
			return nil
		})
		if killed {
			h.signal(standby[0], unix.SIGKILL)
		}
		if state, _ := h.finished(h.spec(h.sandbox(nil), "exit", "3")); state.ExitCode != 3 || running(standby[0]) {
			t.Errorf("killed %v: %+v; the runtime still waits: %v", killed, state, running(standby[0]))
		}
	}
}

// TestShimResetsTimerSlack: the timers of containers are not late because a thread of the peer has raised its slack.
func TestShimResetsTimerSlack(t *testing.T) {
	script := filepath.Join(t.TempDir(), "shim")
	text := fmt.Appendf(nil, "#!/bin/sh -e\necho 2000000 >/proc/$$/timerslack_ns\nexec %s \"$@\"\n", programs.shim)
	if err := os.WriteFile(script, text, 0o700); err != nil {
		t.Fatal(err)
	}
	h := newHost(t, func(c *containerd.Config) { c.Shim = script })
	if state, out := h.finished(h.spec(h.sandbox(nil), "timer-slack")); out != "50000\n" {
		t.Errorf("%+v, %q", state, out)
	}
}
