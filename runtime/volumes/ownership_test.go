package volumes

import (
	"io/fs"
	"os"
	"path/filepath"
	"testing"

	corev1 "k8s.io/api/core/v1"
)

// TestFSGroupIsAppliedOnce: what a container makes private stays private, while the volumes are prepared again and again.
func TestFSGroupIsAppliedOnce(t *testing.T) {
	w, link := &world{}, filepath.Join(t.TempDir(), "link") // what it leads to is given
	if err := os.Symlink(t.TempDir(), link); err != nil {
		t.Fatal(err)
	}
	w.bind("data", corev1.PersistentVolumeSource{Local: &corev1.LocalVolumeSource{Path: link}}, corev1.ClaimBound)
	m := newManager(t, w)
	pod := newPod("p",
		volume("disk", corev1.VolumeSource{EmptyDir: &corev1.EmptyDirVolumeSource{}}),
		volume("memory", corev1.VolumeSource{EmptyDir: &corev1.EmptyDirVolumeSource{Medium: corev1.StorageMediumMemory}}),
		volume("claim", corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: "data"}}),
	)
	pod.Spec.SecurityContext = &corev1.PodSecurityContext{FSGroup: new(int64(2000))}
	mounts := prepared(t, m, pod)
	private := func(name string) fs.FileMode {
		mode, _ := stat(t, filepath.Join(mounts[name].HostPath, "key"))
		return mode.Perm()
	}
	for name, mount := range mounts {
		if mode, st := stat(t, mount.HostPath); st.Gid != 2000 || mode&fs.ModeSetgid == 0 {
			t.Errorf("%s: mode %v, group %d", name, mode, st.Gid)
		}
		if err := os.WriteFile(filepath.Join(mount.HostPath, "key"), nil, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	prepared(t, m, pod)
	next, err := New(m.cfg) // of a peer that was started again
	if err != nil {
		t.Fatal(err)
	}
	prepared(t, next, pod)
	for name := range mounts {
		if mode := private(name); mode != 0o600 {
			t.Errorf("%s: a private file has mode %v later", name, mode)
		}
	}

	// A pod of a build that left no marks has run already.
	if err := os.RemoveAll(filepath.Join(m.diskRoot(), string(pod.UID), ownedDir)); err != nil {
		t.Fatal(err)
	}
	pod.Status.ContainerStatuses = []corev1.ContainerStatus{{ContainerID: "containerd://x"}}
	prepared(t, next, pod)
	if mode := private("claim"); mode != 0o600 {
		t.Errorf("adopted: a private file has mode %v", mode)
	}
}
