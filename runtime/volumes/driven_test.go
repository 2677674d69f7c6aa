package volumes

import (
	"context"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"testing"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"

	"shoal/internal/testkit/polling"
	"shoal/runtime/csi"
	"shoal/runtime/csi/csitest"
	"shoal/runtime/engine"
	"shoal/runtime/plugins"
)

// TestVolumesOfDrivers: what a driver mounts is the pod's, with its fsGroup, and goes back to the driver when the pod is over.
func TestVolumesOfDrivers(t *testing.T) {
	dir, log := t.TempDir(), slog.New(slog.DiscardHandler)
	registry := plugins.New(dir, log)
	drivers := csi.New(csi.Config{
		Dir: dir, File: filepath.Join(dir, "csi.json"), Plugins: registry, Changed: func() {}, Log: log,
		Driver: func(context.Context, string) (*storagev1.CSIDriver, error) {
			no, policy := false, storagev1.FileFSGroupPolicy
			return &storagev1.CSIDriver{Spec: storagev1.CSIDriverSpec{
				AttachRequired: &no, FSGroupPolicy: &policy,
				VolumeLifecycleModes: []storagev1.VolumeLifecycleMode{storagev1.VolumeLifecycleEphemeral, storagev1.VolumeLifecyclePersistent},
			}}, nil
		},
	})
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() { ended <- registry.Run(ctx) }()
	defer func() {
		cancel()
		if err := <-ended; err != nil {
			t.Error(err)
		}
	}()
	driver := &csitest.Driver{Kubelet: dir, Volumes: filepath.Join(dir, "volumes"), Name: "disks.example.org"}
	if _, err := driver.Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	defer driver.Stop()
	polling.Soon(t, "the driver is known", func(context.Context) error {
		if all, _ := drivers.Drivers(); len(all) != 1 {
			return fmt.Errorf("there are %v", all)
		}
		return nil
	})

	w := &world{}
	w.bind("claim", corev1.PersistentVolumeSource{CSI: &corev1.CSIPersistentVolumeSource{Driver: driver.Name, VolumeHandle: "disk"}},
		corev1.ClaimBound)
	m := newManager(t, w)
	m.cfg.CSI = drivers
	pod := newPod("p", volume("data", corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: "claim"}}),
		volume("scratch", corev1.VolumeSource{CSI: &corev1.CSIVolumeSource{Driver: driver.Name}}))
	pod.Spec.SecurityContext = &corev1.PodSecurityContext{FSGroup: new(int64(7))}
	mounts := prepared(t, m, pod)
	for name, want := range map[string]string{"data": "claim", "scratch": "scratch"} {
		path := mounts[name].HostPath
		if filepath.Base(filepath.Dir(path)) != want {
			t.Errorf("%s is at %s", name, path)
		}
		if info, err := os.Stat(path); err != nil || !owned(info, 7, groupReadWrite) {
			t.Errorf("%s is not the fsGroup's: %v, %v", name, info, err)
		}
	}
	plugin := "kubernetes.io/csi:" + driver.Name
	want := []engine.PlacedVolume{
		{Name: "data", Claim: "claim", Plugin: plugin, Path: mounts["data"].HostPath}, {Name: "scratch", Plugin: plugin,
			Path: mounts["scratch"].HostPath},
	}
	if placed := m.Placed(pod); !slices.Equal(placed, want) {
		t.Errorf("the volumes are %+v, want %+v", placed, want)
	}
	if err := os.WriteFile(filepath.Join(mounts["data"].HostPath, "file"), []byte("kept"), fs.ModePerm); err != nil {
		t.Fatal(err)
	}
	if pods, err := m.Existing(t.Context()); err != nil || len(pods) != 1 || pods[0] != pod.UID {
		t.Errorf("there are volumes of %v, %v", pods, err)
	}
	if err := m.Cleanup(t.Context(), pod.UID); err != nil {
		t.Fatal(err)
	}
	if pods, err := m.Existing(t.Context()); err != nil || len(pods) != 0 {
		t.Errorf("volumes are left of %v, %v", pods, err)
	}
	if kept, err := os.ReadFile(filepath.Join(driver.Volumes, "disk", "file")); string(kept) != "kept" {
		t.Errorf("the volume has %q, %v", kept, err)
	}
}
