package volumes

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
)

// TestVolumesAreWhereAKubeletHasThem: the same files are seen there, also after a restart, and nothing is left or lost when the pod has gone.
func TestVolumesAreWhereAKubeletHasThem(t *testing.T) {
	for name, end := range map[string]func(*Manager, *corev1.Pod) error{
		"the pod ends":    func(m *Manager, pod *corev1.Pod) error { return m.Cleanup(t.Context(), pod.UID) },
		"the node leaves": func(m *Manager, _ *corev1.Pod) error { return HideAll(m.cfg.Dir, m.cfg.KubeletDir) },
	} {
		t.Run(name, func(t *testing.T) {
			w, disk, kubelet := &world{}, t.TempDir(), t.TempDir()
			t.Cleanup(func() { _ = UnmountBelow(kubelet) })
			w.bind("pv-1", corev1.PersistentVolumeSource{Local: &corev1.LocalVolumeSource{Path: disk}}, corev1.ClaimBound)
			m := newManager(t, w)
			m.cfg.KubeletDir = kubelet
			pod := newPod("p", volume("scratch", corev1.VolumeSource{EmptyDir: &corev1.EmptyDirVolumeSource{}}),
				volume("memory", corev1.VolumeSource{EmptyDir: &corev1.EmptyDirVolumeSource{Medium: corev1.StorageMediumMemory}}),
				volume("data", corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: "pv-1"}}))
			prepared(t, m, pod)
			mounts := prepared(t, m, pod)
			for volume, place := range map[string]string{"scratch": "empty-dir/scratch", "memory": "empty-dir/memory", "data": "local-volume/pv-1"} {
				if err := os.WriteFile(filepath.Join(mounts[volume].HostPath, "file"), []byte(volume), 0o600); err != nil {
					t.Fatal(err)
				}
				if got := read(t, kubelet, "pods", string(pod.UID), "volumes", "kubernetes.io~"+place, "file"); got != volume {
					t.Errorf("%s has %q", place, got)
				}
			}
			if shown, err := mountsBelow(kubelet); err != nil || len(shown) != 3 {
				t.Errorf("mounts %v, %v", shown, err)
			}
			if err := end(m, pod); err != nil {
				t.Fatal(err)
			}
			if left, err := os.ReadDir(filepath.Join(kubelet, "pods")); err != nil || len(left) > 0 || read(t, disk, "file") != "data" {
				t.Errorf("left: %v, %v", left, err)
			}
		})
	}
}

func TestATokenIsItsUsersAlsoWithAGroup(t *testing.T) {
	m := newManager(t, &world{tokenLife: time.Hour})
	pod := newPod("p", volume("token", corev1.VolumeSource{Projected: &corev1.ProjectedVolumeSource{
		Sources: []corev1.VolumeProjection{{ServiceAccountToken: &corev1.ServiceAccountTokenProjection{Path: "token"}}},
	}}))
	pod.Spec.SecurityContext = &corev1.PodSecurityContext{RunAsUser: new(int64(1000)), FSGroup: new(int64(77))}
	if mode, st := stat(t, filepath.Join(prepared(t, m, pod)["token"].HostPath, "token")); mode.Perm() != 0o640 || st.Uid != 1000 || st.Gid != 77 {
		t.Errorf("%v, of user %d and group %d", mode, st.Uid, st.Gid)
	}
}
