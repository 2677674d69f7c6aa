package csi_test

import (
	"os"
	"path/filepath"
	"testing"

	rpc "github.com/container-storage-interface/spec/lib/go/csi"
	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"

	"shoal/runtime/csi"
)

func mountsAt(t *testing.T, dir string) (points []string) {
	t.Helper()
	mounts, err := mountinfo.GetMounts(mountinfo.PrefixFilter(dir))
	if err != nil {
		t.Fatal(err)
	}
	for _, mount := range mounts {
		points = append(points, mount.Mountpoint)
	}
	return points
}

// mountAt creates dir and bind-mounts source there, or a tmpfs if source is "", for the duration of the test.
func mountAt(t *testing.T, source, dir string) {
	t.Helper()
	if err := os.MkdirAll(dir, 0o755); err != nil {
		t.Fatal(err)
	}
	kind, flags := "", uintptr(unix.MS_BIND)
	if source == "" {
		source, kind, flags = "tmpfs", "tmpfs", 0
	}
	if err := unix.Mount(source, dir, kind, flags, ""); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = unix.Unmount(dir, unix.MNT_DETACH) })
}

// As after a reboot, no volume stays mounted, no file is lost, and the next start mounts the volumes again.
func TestSweepUnmountsAllVolumes(t *testing.T) {
	n := newNode(t, rpc.NodeServiceCapability_RPC_STAGE_UNSTAGE_VOLUME)
	first, second := podNamed("first"), podNamed("second")
	file := filepath.Join(n.publishes(t, persistent("one", first), "Stage one, Publish one").Path, "file")
	inner := filepath.Join(n.publishes(t, persistent("one", second), "Publish one").Path, "inner")
	if err := os.WriteFile(file, []byte("kept"), 0o600); err != nil {
		t.Fatal(err)
	}
	mountAt(t, "", inner)
	others := filepath.Join(n.driver.Kubelet, "pods/of-a-kubelet/volumes/kubernetes.io~csi/pv/mount")
	mountAt(t, "", others)
	n.stop()

	for range 2 {
		if err := csi.Sweep(n.driver.Kubelet, filepath.Join(n.dir, "csi.json")); err != nil {
			t.Fatal(err)
		}
	}
	n.called(t, "")
	if left := mountsAt(t, n.driver.Kubelet); len(left) != 1 || left[0] != others {
		t.Errorf("the mounts are %q, want only %q", left, others)
	}
	for _, dir := range csi.Dirs(n.driver.Kubelet) {
		_ = unix.Rmdir(dir)
	}
	for _, name := range []string{"pods/uid-first", "pods/uid-second", "plugins/kubernetes.io"} {
		if _, err := os.Lstat(filepath.Join(n.driver.Kubelet, name)); err == nil {
			t.Errorf("%s is left", name)
		}
	}

	n.start(t)
	n.awaitDriver(t, true)
	n.publishes(t, persistent("one", first), "Stage one, Publish one")
	if text, err := os.ReadFile(file); string(text) != "kept" {
		t.Errorf("the volume has %q, %v", text, err)
	}
	n.unpublishes(t, second, "Unpublish one")
	n.unpublishes(t, first, "Unpublish one, Unstage one")
}

// A damaged record cannot unmount anything outside the kubelet directory.
func TestSweepStaysInKubeletDirectory(t *testing.T) {
	dir := t.TempDir()
	kubelet, file := filepath.Join(dir, "kubelet"), filepath.Join(dir, "csi.json")
	mountAt(t, "", kubelet)
	mountAt(t, "", filepath.Join(dir, "home"))
	records := `{"1": {"staging": "` + kubelet + `", "pods": {"a": {"target": "` + kubelet + `/../home"}, "b": {"target": "` + dir + `/home"}}}}`
	if err := os.WriteFile(file, []byte(records), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := csi.Sweep(kubelet, file); err != nil || len(mountsAt(t, dir)) != 2 {
		t.Errorf("the mounts are %q, %v", mountsAt(t, dir), err)
	}
}

// Only a directory that is bind-mounted on itself can have been mounted by Share.
func TestUnshareKeepsHostMounts(t *testing.T) {
	dir := t.TempDir()
	mountAt(t, "", dir)
	if err := unix.Mount("", dir, "", unix.MS_PRIVATE, ""); err != nil {
		t.Fatal(err)
	}
	mountAt(t, "", filepath.Join(dir, "disk"))
	mountAt(t, dir, filepath.Join(dir, "bound"))
	for name, stays := range map[string]int{"plain": 0, "disk": 1, "bound": 1} {
		kubelet := filepath.Join(dir, name)
		if err := csi.Share(kubelet); err != nil || len(mountsAt(t, kubelet)) != 1 {
			t.Fatalf("%s: the mounts are %q, %v", name, mountsAt(t, kubelet), err)
		}
		if err := csi.Unshare(kubelet); err != nil || len(mountsAt(t, kubelet)) != stays {
			t.Errorf("%s: the mounts are %q, %v", name, mountsAt(t, kubelet), err)
		}
	}
}
