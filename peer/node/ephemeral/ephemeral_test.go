package ephemeral

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"shoal/peer/host/datadir"
	"shoal/runtime/plan"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func newPod(name string) *corev1.Pod {
	pod := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "ns", Name: name, UID: types.UID(name)}}
	pod.Spec.NodeName = "node-1"
	pod.Spec.Volumes = []corev1.Volume{{Name: "scratch", VolumeSource: corev1.VolumeSource{EmptyDir: &corev1.EmptyDirVolumeSource{}}}}
	return pod
}

// host is a data directory on a disk of 128 MiB, with the pods filler and other.
type host struct {
	*Evictor
	t      *testing.T
	failed map[types.UID]plan.End
}

const (
	emptyDir = "node/volumes/disk/filler/scratch"
	layer    = "containerd/io.containerd.snapshotter.v1.overlayfs/snapshots/7"
	logs     = "node/logs/ns_filler_filler/main"
	claim    = "volumes/pvc-1"
	others   = "node/volumes/disk/other/scratch/small"
)

func newHost(t *testing.T) host {
	dir := t.TempDir()
	must(t, syscall.Mount("shoal-test", dir, "tmpfs", 0, "size=128m,nr_inodes=2000"))
	t.Cleanup(func() { must(t, syscall.Unmount(dir, syscall.MNT_DETACH)) })
	link := filepath.Join(t.TempDir(), "data")
	must(t, os.Symlink(dir, link))
	h := host{t: t, failed: map[types.UID]plan.End{}}
	h.Evictor = &Evictor{
		DataDir: datadir.Dir(link), CgroupRoot: "/shoal-test-without-processes", Log: slog.New(slog.DiscardHandler),
		Fail:        func(uid types.UID, end plan.End) bool { h.failed[uid] = end; return true },
		PauseFiller: func(context.Context, int64, int64) bool { return false },
	}
	must(t, h.DataDir.Reserve())
	for _, name := range []string{"filler", "other"} {
		checkpoint, err := json.Marshal(map[string]any{"Pod": newPod(name)})
		must(t, err)
		h.write("node/pods/"+name+"/pod.json", checkpoint)
	}
	for _, file := range []string{emptyDir + "/small", layer + "/fs/small", logs + "/0.log", claim + "/row", others} {
		h.write(file, []byte("kept"))
	}
	must(t, os.Symlink("filler", h.path(layer+"/shoal-pod")))
	return h
}

func (h host) path(name string) string { return filepath.Join(string(h.DataDir), name) }

func (h host) write(name string, content []byte) {
	must(h.t, errors.Join(os.MkdirAll(filepath.Dir(h.path(name)), 0o755), os.WriteFile(h.path(name), content, 0o644)))
}

// fill allocates all free space for a file, and keeps the file open.
func (h host) fill(name string) {
	h.write(name, nil)
	file, err := os.OpenFile(h.path(name), os.O_WRONLY, 0)
	must(h.t, err)
	h.t.Cleanup(func() { file.Close() })
	free, _, err := h.DataDir.Room()
	must(h.t, errors.Join(err, syscall.Fallocate(int(file.Fd()), 0, 0, int64(free))))
}

func (h host) wantKept(names ...string) {
	h.t.Helper()
	for _, name := range names {
		if content, err := os.ReadFile(h.path(name)); err != nil || string(content) != "kept" {
			h.t.Errorf("%s has %q: %v", name, content, err)
		}
	}
}

func (h host) wantRelief(used string) {
	h.t.Helper()
	h.Relieve(h.t.Context())
	end := h.failed["filler"]
	if missing := h.missing(); missing != (amount{}) || len(h.failed) != 1 || !end.FilledDisk || !strings.Contains(end.Message, used) {
		h.t.Errorf("%+v is missing after the evictions %+v", missing, h.failed)
	}
	for _, name := range []string{"reserve", "node/pods/filler/eviction.json"} {
		_, err := os.Stat(h.path(name))
		must(h.t, err)
	}
	h.wantKept(claim+"/row", others)
}

func TestRelieveFreesEachKindOfStorage(t *testing.T) {
	for _, dir := range []string{emptyDir + "/a/b", layer + "/fs", logs, "node/pods/filler/containers/main/volumes/data"} {
		h := newHost(t)
		h.fill(dir + "/big")
		must(t, os.Link(h.path(dir+"/big"), h.path(dir+"/link")))
		h.wantRelief(string(h.DataDir) + " on node node-1")
		if dir != logs {
			h.wantKept(logs + "/0.log")
		}
	}
}

func TestRelieveFreesInodes(t *testing.T) {
	h := newHost(t)
	for n := 0; os.WriteFile(h.path(fmt.Sprint(emptyDir, "/", n)), nil, 0o644) == nil; n++ {
		continue
	}
	h.wantRelief(" inodes")
}

func TestRelieveNeverDeletesAClaim(t *testing.T) {
	h := newHost(t)
	mountPoint := h.path(emptyDir + "/nested/data")
	must(t, errors.Join(os.MkdirAll(mountPoint, 0o755), os.Symlink(h.path(claim), h.path(emptyDir+"/link"))))
	must(t, syscall.Mount(h.path(claim), mountPoint, "", syscall.MS_BIND, ""))
	must(t, os.Link(h.path(claim+"/row"), h.path(emptyDir+"/row")))

	h.fill(claim + "/big")
	h.Relieve(t.Context())
	if len(h.failed) > 0 {
		t.Errorf("a claim fills the disk, and the evictions are %+v", h.failed)
	}
	h.wantKept(emptyDir + "/small")

	must(t, os.Truncate(h.path(claim+"/big"), 0))
	h.fill(emptyDir + "/big")
	h.wantRelief("MiB")
}

// The neighbour's emptyDir would free enough. The reserve is gone, as after the peer has stopped for a full disk.
func TestFilledClaimCostsTheHeadroomAndNoNeighbour(t *testing.T) {
	h := newHost(t)
	must(t, errors.Join(h.DataDir.ReleaseReserve(), h.DataDir.KeepHeadroom(2<<30, 64<<20)))
	h.write(others+"-cache", make([]byte, 50<<20))
	neighbour := newPod("other")
	neighbour.Spec.Containers = []corev1.Container{{Resources: corev1.ResourceRequirements{
		Requests: corev1.ResourceList{corev1.ResourceEphemeralStorage: resource.MustParse("45Mi")},
	}}}
	checkpoint, err := json.Marshal(map[string]any{"Pod": neighbour})
	must(t, err)
	h.write("node/pods/other/pod.json", checkpoint)
	h.fill(claim + "/big")
	h.PauseFiller = func(context.Context, int64, int64) bool {
		_, err := os.Stat(h.DataDir.Headroom())
		must(t, err) // a writer that still runs would take its space
		return true
	}
	if h.DataDir.Make() == nil {
		t.Fatal("the disk is not full")
	}
	h.Relieve(t.Context())
	must(t, h.DataDir.Make())
	if len(h.failed) > 0 {
		t.Errorf("a claim fills the disk, and the evictions are %+v", h.failed)
	}
	h.wantKept(claim+"/row", others)
}

func TestDeletedFilesAreMeasured(t *testing.T) {
	h := newHost(t)
	h.fill(emptyDir + "/big")
	measure := func() int64 {
		bytes, _ := DeletedFiles(map[int]bool{os.Getpid(): true}, string(h.DataDir))
		return bytes
	}
	before := measure()
	must(t, os.Remove(h.path(emptyDir+"/big")))
	if grown := measure() - before; grown < 90<<20 {
		t.Errorf("the deleted file counts with %d bytes", grown)
	}
}

func TestChoose(t *testing.T) {
	use := func(name string, mib int64, edits ...func(*corev1.Pod)) usage {
		u := usage{pod: newPod(name), total: amount{bytes: mib << 20}}
		for _, edit := range edits {
			edit(u.pod)
		}
		return u
	}
	finished := func(p *corev1.Pod) { p.Status.Phase = corev1.PodSucceeded }
	critical := func(p *corev1.Pod) { p.Spec.Priority = new(int32(plan.CriticalPriority)) }
	replica := func(p *corev1.Pod) { p.OwnerReferences = []metav1.OwnerReference{{UID: "set", Controller: new(true)}} }
	requested := func(p *corev1.Pod) {
		p.Spec.Containers = []corev1.Container{{Resources: corev1.ResourceRequirements{
			Requests: corev1.ResourceList{corev1.ResourceEphemeralStorage: resource.MustParse("5Gi")},
		}}}
	}
	for name, test := range map[string]struct {
		pods []usage
		want string // a blamed pod has an exclamation mark
	}{
		"the largest":              {[]usage{use("a", 100), use("b", 2000)}, "b!"},
		"within its request":       {[]usage{use("a", 5000, requested), use("b", 2000)}, "b!"},
		"a finished pod first":     {[]usage{use("a", 100, finished), use("b", 2000)}, "a"},
		"a critical pod last":      {[]usage{use("a", 500, critical), use("b", 100)}, "b"},
		"a critical pod to blame":  {[]usage{use("a", 2000, critical), use("b", 100)}, "a!"},
		"replicas share the blame": {[]usage{use("a", 600, replica), use("b", 600, replica)}, "a!"},
		"several small pods":       {[]usage{use("a", 20), use("b", 30), use("c", 17)}, "ba"},
		"not enough in total":      {[]usage{use("a", 20), use("b", 15), use("c", 15)}, ""},
	} {
		got := ""
		for _, v := range choose(test.pods, amount{bytes: 40 << 20}, amount{bytes: 10 << 30}) {
			got += v.pod.Name
			if v.blamed {
				got += "!"
			}
		}
		if got != test.want {
			t.Errorf("%s: %q, want %q", name, got, test.want)
		}
	}
}
