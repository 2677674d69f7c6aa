//go:build linux

package containerd_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"shoal/runtime/engine"
)

// othersInNamespace counts the other processes in a namespace of a container's main process. Zombies are only in the PID namespace.
func othersInNamespace(main int, kind string) int {
	own, _ := os.Readlink(fmt.Sprintf("/proc/%d/ns/%s", main, kind))
	links, _ := filepath.Glob("/proc/[0-9]*/ns/" + kind)
	count := -1
	for _, link := range links {
		if namespace, err := os.Readlink(link); err == nil && namespace == own {
			count++
		}
	}
	return count
}

// TestTimedOutProbeLeavesNoProcess: Docker left the children of a health check running (crate/docker-crate#113).
func TestTimedOutProbeLeavesNoProcess(t *testing.T) {
	t.Parallel()
	h := newHost(t, nil)
	for _, c := range []struct {
		name    string
		command []string
		probe   bool
		output  string
		left    int
	}{
		{"a probe that hangs", []string{"wait", "wait", "stubborn"}, true, "stubborn", 0},
		{"a probe that has ended, and whose child holds its output", []string{"daemon"}, true, "forked", 1},
		{"an exec or a hook that hangs", []string{"wait", "stubborn"}, false, "stubborn", 1},
	} {
		t.Run(c.name, func(t *testing.T) {
			state := h.run(h.spec(h.sandbox(nil), "sleep")) // its main process reaps nothing
			processes := func(want int) {
				t.Helper()
				eventually(t, fmt.Sprint(want, " processes are left"), func() error {
					if got := othersInNamespace(state.PID, "pid"); got != want {
						return fmt.Errorf("there are %d", got)
					}
					return nil
				})
			}
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			var out safeBuffer
			ended := make(chan error, 1)
			go func() {
				_, err := h.engine.Exec(ctx, state.ID, append([]string{"/probe"}, c.command...), engine.Stdio{Out: &out, KillSession: c.probe})
				ended <- err
			}()
			out.wait(t, c.output)
			processes(len(c.command))
			cancel()
			if err := <-ended; err != nil && !errors.Is(err, context.Canceled) {
				t.Fatal(err)
			}
			processes(c.left)
			time.Sleep(100 * time.Millisecond) // wall time: a process that was wrongly killed would exit meanwhile
			if running := othersInNamespace(state.PID, "mnt"); running != c.left {
				t.Errorf("%d processes run, want %d", running, c.left)
			}
		})
	}
}

// TestSurvivedOOMKillIsNotReported: the kernel kills a second process, and the container is killed much later for another reason.
func TestSurvivedOOMKillIsNotReported(t *testing.T) {
	t.Parallel()
	h := newHost(t, nil)
	spec := h.spec(h.sandbox(nil), "sleep")
	spec.Resources.Memory = 48 << 20
	state := h.run(spec)
	waitOutput(h, state, "sleeping")
	if code, err := h.engine.Exec(t.Context(), state.ID, []string{"/probe", "eat", "200"}, engine.Stdio{}); err != nil || code != 137 {
		t.Fatalf("the second process exited with %d, %v", code, err)
	}
	time.Sleep(16 * time.Second) // wall time: three of the shim's samples
	h.signal(state.PID, unix.SIGKILL)
	if state = h.waitExit(state.ID); state.ExitCode != 137 || reportedReason(t, state) != "Error" {
		t.Errorf("the container exited as %+v", state)
	}
}
