//go:build linux

package fence

import (
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"shoal/internal/boottime"
)

// writer is a listed pod whose process appends to a file without pause.
type writer struct {
	t    *testing.T
	dir  Dir
	pod  Pod
	file string
	gone <-chan struct{}
}

// withEachFreezer runs a test with a writer in each hierarchy of this host that has a freezer: v1, v2, or both on a hybrid host.
func withEachFreezer(t *testing.T, test func(t *testing.T, w *writer)) {
	for name, probe := range map[string]string{
		"v1": "/sys/fs/cgroup/freezer/tasks", "v2": "/sys/fs/cgroup/cgroup.controllers", "hybrid v2": "/sys/fs/cgroup/unified/cgroup.controllers",
	} {
		if !exists(probe) {
			continue
		}
		t.Run(name, func(t *testing.T) {
			cgroup := subgroup(t, filepath.Dir(probe), fmt.Sprintf("shoal-fence-%d-%d", os.Getpid(), time.Now().UnixNano()))
			w := &writer{t: t, dir: Dir(t.TempDir()), pod: Pod{UID: "db", Cgroups: []string{cgroup}}, file: filepath.Join(t.TempDir(), "log")}
			w.gone = process(t, subgroup(t, cgroup, "main"), "while :; do echo >>"+w.file+"; sleep 0.01; done")
			t.Cleanup(func() { _, _ = w.pod.Kill() }) // under v1 a frozen process would outlive the test
			w.must(w.dir.Add(w.pod))
			w.expectRunning("at first")
			test(t, w)
		})
	}
}

func (w *writer) must(errs ...error) {
	w.t.Helper()
	if err := errors.Join(errs...); err != nil {
		w.t.Fatal(err)
	}
}

func (w *writer) written() int {
	data, _ := os.ReadFile(w.file) // it is missing before the first write
	return len(data)
}

func (w *writer) expectRunning(when string) {
	w.t.Helper()
	before := w.written()
	poll(w.t, when+": the pod runs", func() bool { return w.written() > before })
}

// expectFrozen waits for the kernel to confirm the freeze, and returns how much the pod has written.
func (w *writer) expectFrozen(when string) int {
	w.t.Helper()
	poll(w.t, when+": the pod is frozen", func() bool {
		v1, _ := os.ReadFile(filepath.Join(w.pod.Cgroups[0], "freezer.state")) // one of the two exists
		v2, _ := os.ReadFile(filepath.Join(w.pod.Cgroups[0], "cgroup.events"))
		if string(v1) == "FREEZING\n" { // a shell that waits in vfork for its frozen child counts only at the next request
			w.must(w.pod.SetFrozen(true))
		}
		return string(v1) == "FROZEN\n" || strings.Contains(string(v2), "frozen 1")
	})
	if over(w.gone) {
		w.t.Fatalf("%s: the pod was killed", when)
	}
	return w.written()
}

// expectKilled also checks that the cgroup is ready for a new container.
func (w *writer) expectKilled(when string, written int) {
	w.t.Helper()
	poll(w.t, when+": the pod is killed", func() bool { return over(w.gone) })
	if w.written() != written || len(w.dir.Frozen()) > 0 {
		w.t.Errorf("%s: %d writes after the freeze; holds %v", when, w.written()-written, w.dir.Frozen())
	}
	next := process(w.t, w.pod.Cgroups[0], "true")
	poll(w.t, when+": a new process runs", func() bool { return over(next) })
}

// watchdog returns one that has seen a renewal long enough ago, and the time for its checks.
func (w *writer) watchdog() (*Watchdog, time.Duration) {
	now, err := boottime.Now()
	w.must(err, w.dir.SetFreezable(w.pod.UID, true), w.dir.beat(now))
	return &Watchdog{Dir: w.dir, KillAfter: KillAfter, FreezeLimit: FreezeLimit, Logger: slog.New(slog.DiscardHandler)}, now + KillAfter
}

func TestPodRunsOnlyWithoutHolds(t *testing.T) {
	withEachFreezer(t, func(t *testing.T, w *writer) {
		w.must(w.dir.Freeze(w.pod, NodeLease), w.dir.Freeze(w.pod, VolumeLease), w.dir.Freeze(w.pod, Backup))
		written := w.expectFrozen("three holds")
		age, _ := w.dir.HeldFor(w.pod.UID, NodeLease)
		w.must(w.dir.Freeze(w.pod, NodeLease), w.dir.Thaw(w.pod, VolumeLease), w.dir.Thaw(w.pod, Backup), w.dir.Thaw(w.pod, Backup))
		if left := w.dir.Frozen(); w.expectFrozen("one hold") != written || len(left) != 1 || left[0].Hold != NodeLease || left[0].For < age {
			t.Errorf("the pod ran, or its hold changed: %+v, was %s old", left, age)
		}
		w.must(w.dir.Thaw(w.pod, NodeLease))
		w.expectRunning("no hold")
	})
}

func TestFrozenPodDiesWithoutRunningAgain(t *testing.T) {
	for name, kill := range map[string]func(*writer) error{
		"deleted": func(w *writer) error { return w.dir.KillFrozen(w.pod, NodeLease) },
		"frozen by itself too": func(w *writer) error {
			nested := Pod{Cgroups: []string{filepath.Join(w.pod.Cgroups[0], "main")}}
			return errors.Join(nested.SetFrozen(true), w.dir.KillFrozen(w.pod, NodeLease))
		},
		"removed": func(w *writer) error { return errors.Join(w.dir.Freeze(w.pod, VolumeLease), w.dir.KillIfFrozen(w.pod)) },
	} {
		withEachFreezer(t, func(_ *testing.T, w *writer) {
			w.must(w.dir.Freeze(w.pod, NodeLease))
			written := w.expectFrozen(name)
			w.must(kill(w))
			w.expectKilled(name, written)
		})
	}
}

func TestWatchdogFreezesUpToTheLimit(t *testing.T) {
	withEachFreezer(t, func(_ *testing.T, w *writer) {
		dog, overdue := w.watchdog()
		dog.look(overdue - 1)
		w.expectRunning("before the deadline")
		dog.look(overdue)
		written := w.expectFrozen("overdue")
		w.must(w.dir.beat(overdue))
		dog.look(overdue)
		w.expectFrozen("a renewal alone")
		dog.FreezeLimit = time.Nanosecond
		dog.look(overdue + KillAfter)
		w.expectKilled("after the limit", written)
	})
}

// For 0.7: its watchdog kills a freezable pod if the heartbeat has no sign.
func TestHeartbeatHasASign(t *testing.T) {
	dir := Dir(t.TempDir())
	heartbeat := Heartbeat{Dir: dir}
	defer heartbeat.Close()
	for i, write := range []func() error{
		dir.Arm,
		func() error { return heartbeat.Renewed(time.Now()) },
		func() error { return dir.Renewed(time.Now()) },
		func() error { return dir.Extend(time.Now().Add(time.Minute)) },
	} {
		failed := write()
		text, _, err := dir.read()
		if err := errors.Join(failed, err); err != nil || strings.IndexAny(text, "+-") != 0 || dir.Unsigned() {
			t.Errorf("write %d: the heartbeat is %q: %v", i, text, err)
		}
	}
}
