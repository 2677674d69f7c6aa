package growth

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"shoal/internal/diskspace"
	"shoal/internal/testkit/polling"
	"shoal/peer/host/datadir"
	"shoal/runtime/plan"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// host is a disk of 100 MiB with a data directory. Each pod is one process, which keeps the file "data" of its host path open.
type host struct {
	*Guard
	t    *testing.T
	root string
	pids map[string]int // by cgroup and by the pod's name
}

func newHost(t *testing.T) *host {
	h := &host{t: t, root: t.TempDir(), pids: map[string]int{}}
	must(t, syscall.Mount("shoal-test", h.root, "tmpfs", 0, "size=100m"))
	t.Cleanup(func() { must(t, syscall.Unmount(h.root, syscall.MNT_DETACH)) })
	h.Guard = New(Config{
		DataDir: datadir.Dir(filepath.Join(h.root, "shoal")), StateDir: t.TempDir(), Log: slog.New(slog.DiscardHandler),
		Changed: func() {}, Event: func(*corev1.Pod, string) {},
		Processes: func(cgroup string) (map[int]bool, error) { return map[int]bool{h.pids[cgroup]: true}, nil },
		Disk: func() (diskspace.Usage, diskspace.Marks, error) {
			usage, err := diskspace.Measure(h.root)
			return usage, diskspace.MarksFor(usage.Size, 15*mib), err
		},
	})
	h.addPod("writer", filepath.Join(h.root, "writer"), false)
	h.addPod("database", filepath.Join(h.root, "database"), false)
	h.addPod("reader", filepath.Join(h.root, "writer"), true)
	h.addPod("agent", h.root, false)
	return h
}

func (h *host) addPod(name, path string, readOnly bool) {
	pod := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "ns", Name: name, UID: types.UID(name)}}
	pod.Spec.Volumes = []corev1.Volume{{Name: "v", VolumeSource: corev1.VolumeSource{HostPath: &corev1.HostPathVolumeSource{Path: path}}}}
	pod.Spec.Containers = []corev1.Container{{VolumeMounts: []corev1.VolumeMount{{Name: "v", ReadOnly: readOnly}}}}
	checkpoint, err := json.Marshal(map[string]any{"Pod": pod})
	dir := filepath.Join(h.cfg.DataDir.Node(), "pods", name)
	must(h.t, errors.Join(err, os.MkdirAll(path, 0o755), os.MkdirAll(dir, 0o755), os.WriteFile(filepath.Join(dir, "pod.json"), checkpoint, 0o600)))
	process := exec.Command("sleep", "600")
	if !readOnly {
		file, err := os.Create(filepath.Join(path, "data"))
		must(h.t, err)
		defer file.Close()
		process.Stdout = file
	}
	must(h.t, process.Start())
	h.t.Cleanup(func() { _, _ = process.Process.Kill(), process.Wait() }) // Wait returns the signal
	h.pids[name], h.pids[plan.CgroupParent(pod)] = process.Process.Pid, process.Process.Pid
}

func (h *host) resize(name string, bytes int64) {
	file, err := os.OpenFile(filepath.Join(h.root, name, "data"), os.O_WRONLY, 0)
	must(h.t, err)
	must(h.t, errors.Join(file.Truncate(bytes), syscall.Fallocate(int(file.Fd()), 0, 0, bytes), file.Close()))
}

func (h *host) step() {
	var walks sync.WaitGroup
	d, err := h.disk()
	must(h.t, err)
	h.tick(h.t.Context(), d, &walks)
	walks.Wait()
}

// wantStates takes a letter of /proc/PID/stat for the writer, the database, the reader and the agent.
func (h *host) wantStates(want string) {
	h.t.Helper()
	polling.Soon(h.t, "the processes are "+want, func(context.Context) error {
		got := ""
		for _, name := range []string{"writer", "database", "reader", "agent"} {
			stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", h.pids[name]))
			if err != nil {
				return err
			}
			got += strings.Fields(string(stat))[2]
		}
		if got != want {
			return errors.New(got)
		}
		return nil
	})
}

func (h *host) fillSlowly() {
	h.resize("database", 50*mib)
	for size := int64(mib); size < 35*mib && h.Paused("writer") == ""; size += mib {
		h.resize("writer", size)
		h.step()
	}
	h.wantStates("TSSS")
}

func TestPauseOutlastsThePeerAndEndsWithFreeSpace(t *testing.T) {
	h := newHost(t)
	h.fillSlowly()
	h.Guard = New(h.cfg)
	h.step()
	if why := h.Paused("writer"); !strings.Contains(why, "the host path "+filepath.Join(h.root, "writer")) || !strings.Contains(why, "when 21") {
		t.Errorf("the pod is paused with %q", why)
	}
	if largest, _ := h.Largest(); largest != 50*mib {
		t.Errorf("the largest volume has %d bytes", largest)
	}
	h.resize("writer", mib)
	h.step()
	h.wantStates("SSSS")
	if why := New(h.cfg).Paused("writer"); why != "" {
		t.Errorf("the record stays: %s", why)
	}
}

func TestDeletingAnOpenFileFreesItsSpace(t *testing.T) {
	h := newHost(t)
	h.fillSlowly()
	must(t, os.Remove(filepath.Join(h.root, "writer/data")))
	h.Guard = New(h.cfg)
	h.step()
	h.wantStates("ZSSS")
}

func TestFillerOfAFullDiskIsPaused(t *testing.T) {
	h := newHost(t)
	h.resize("database", 10*mib)
	h.resize("writer", 89*mib)
	if h.PauseFiller(t.Context(), 90*mib, 0) {
		t.Error("a volume is blamed although a pod has more ephemeral storage")
	}
	if !h.PauseFiller(t.Context(), 20*mib, 0) {
		t.Error("no volume is blamed")
	}
	h.wantStates("TSSS")
}
