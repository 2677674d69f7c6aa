//go:build linux

package containerd_test

import (
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"shoal/internal/sleep"
	"shoal/internal/testkit/polling"
	"shoal/runtime/containerd/fence"
	"shoal/runtime/engine"
)

const hangingProbes = 100

// freeze stops the processes of a best-effort pod's or container's cgroup, as a volume's lease does.
func (h *host) freeze(cgroup string, frozen bool) {
	cgroup = filepath.Join(h.cgroupRoot, "besteffort", cgroup)
	if err := (fence.Pod{Cgroups: []string{"/sys/fs/cgroup" + cgroup, "/sys/fs/cgroup/freezer" + cgroup}}).SetFrozen(frozen); err != nil {
		h.t.Error(err)
	}
}

// stallLog makes a container's log a FIFO, so that writes block like those to a hung disk until the test reads.
func (h *host) stallLog(spec engine.ContainerSpec) io.ReadCloser {
	h.t.Helper()
	if err := errors.Join(os.MkdirAll(filepath.Dir(spec.LogPath), 0o755), unix.Mkfifo(spec.LogPath, 0o600)); err != nil {
		h.t.Fatal(err)
	}
	log, err := os.OpenFile(spec.LogPath, os.O_RDONLY|unix.O_NONBLOCK, 0)
	if err != nil {
		h.t.Fatal(err)
	}
	h.t.Cleanup(func() { log.Close() })
	return log
}

// misbehavior counts what the misbehaving pods have achieved.
type misbehavior struct{ hanging, oomKills atomic.Int32 }

// Write is called with the one line that a hanging probe prints.
func (m *misbehavior) Write(p []byte) (int, error) {
	m.hanging.Add(1)
	return len(p), nil
}

// misbehave runs pods until the test ends. One floods its log, one's log is stalled, one gets a hundred hanging probes, one is frozen and
// probed, and others run out of memory.
func (h *host) misbehave() *misbehavior {
	ctx, m := h.t.Context(), new(misbehavior)
	var work sync.WaitGroup
	h.t.Cleanup(work.Wait)
	flood, stalled := h.spec(h.sandbox(nil), "flood"), h.spec(h.sandbox(nil), "flood")
	flood.LogMaxBytes, flood.LogMaxFiles = 1<<20, 2
	h.stallLog(stalled)
	h.run(flood)
	h.run(stalled)
	probed, frozen := h.run(h.spec(h.sandbox(nil), "sleep")), h.run(h.spec(h.sandbox(nil), "sleep"))
	h.freeze("pod"+frozen.PodUID, true)
	h.t.Cleanup(func() { h.freeze("pod"+frozen.PodUID, false) })
	for range 5 {
		work.Go(func() {
			_, _ = h.engine.Exec(ctx, frozen.ID, []string{"/probe", "exit", "0"}, engine.Stdio{}) // refused or hanging, by cgroup version
		})
	}
	for range hangingProbes {
		work.Go(func() {
			if _, err := h.engine.Exec(ctx, probed.ID, []string{"/probe", "stubborn"}, engine.Stdio{Out: m}); !errors.Is(err, context.Canceled) {
				h.t.Errorf("hanging probe: %v", err)
			}
		})
	}
	hungry := h.spec(h.sandbox(nil), "eat", "200")
	hungry.Resources.Memory = 32 << 20
	work.Go(func() {
		for ; sleep.For(ctx, 200*time.Millisecond) == nil; hungry.Attempt++ {
			state, err := h.engine.Create(ctx, hungry)
			for err == nil && state.Status != engine.StatusExited {
				if state, err = h.engine.Start(ctx, state.ID); err == nil { // only reports the state of a container that has started
					err = sleep.For(ctx, 10*time.Millisecond)
				}
			}
			if ctx.Err() == nil && (err != nil || !state.OOMKilled || state.ExitCode != 137) {
				h.t.Errorf("out of memory: %+v, %v", state, err)
			}
			m.oomKills.Add(1)
		}
	})
	return m
}

// delays measures a probe, and then how long a container's last line and its exit code take to arrive.
func (h *host) delays(c numbered) map[string]time.Duration {
	begun := time.Now()
	if code, err := h.engine.Exec(endsAfter(h.t, 60_000), c.ID, []string{"/probe", "exit", "4"}, engine.Stdio{}); err != nil || code != 4 {
		h.t.Errorf("probe: %d, %v", code, err)
	}
	took := map[string]time.Duration{"probe": time.Since(begun)}
	begun = time.Now()
	h.signal(c.PID, unix.SIGTERM)
	waitOutput(h, c.ContainerState, " lines")
	took["log"] = time.Since(begun)
	h.waitExit(c.ID)
	took["exit"] = time.Since(begun)
	h.checkExit(c)
	return took
}

// TestIsolationOfPodsOnOneShim: the misbehavior never ends by itself, so a probe, a log or an exit that waited for it would never arrive.
func TestIsolationOfPodsOnOneShim(t *testing.T) {
	h := newHost(t, nil)
	pods := h.runNumbered(2)
	m := h.misbehave()
	h.delays(pods[0]) // while the probes are being launched
	polling.Until(t, 50*time.Millisecond, 3*polling.Timeout(), "all probes hang, and a container is OOM-killed", func(context.Context) error {
		if m.hanging.Load() < hangingProbes || m.oomKills.Load() == 0 {
			return errors.New("not yet")
		}
		return nil
	})
	h.delays(pods[1])
	h.delays(h.runNumbered(1)[0])
}

// BenchmarkIsolation reports the longest delays of pods that share a shim with misbehaving ones. Run it with -benchtime 30x.
func BenchmarkIsolation(b *testing.B) {
	h := newHost(b, nil)
	h.misbehave()
	longest := map[string]time.Duration{}
	for b.Loop() {
		for what, took := range h.delays(h.runNumbered(1)[0]) {
			longest[what] = max(longest[what], took)
		}
	}
	for what, took := range longest {
		b.ReportMetric(float64(took.Milliseconds()), "max-"+what+"-ms")
	}
}
