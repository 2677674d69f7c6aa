package volumes

import (
	"errors"
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"shoal/runtime/safefile"
)

// TestVolumesWithoutAPluginAreRefused: whatever kind of volume or source is not made here, and those of later versions, are refused by name.
func TestVolumesWithoutAPluginAreRefused(t *testing.T) {
	made := map[string]bool{
		"EmptyDir": true, "HostPath": true, "NFS": true, "ConfigMap": true, "Secret": true, "DownwardAPI": true, "Projected": true,
		"PersistentVolumeClaim": true, "Ephemeral": true,
		"ServiceAccountToken": true, "ClusterTrustBundle": true, "PodCertificate": true,
	}
	m := newManager(t, &world{}) // without images
	each := func(of any, want string, source func(value reflect.Value) corev1.VolumeSource) {
		kind := reflect.TypeOf(of)
		for i := range kind.NumField() {
			if made[kind.Field(i).Name] {
				continue
			}
			value := reflect.New(kind).Elem()
			value.Field(i).Set(reflect.New(kind.Field(i).Type.Elem()))
			if _, err := m.Prepare(t.Context(), newPod("p", volume("v", source(value)))); err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("%s.%s: %v", kind.Name(), kind.Field(i).Name, err)
			}
		}
	}
	each(corev1.VolumeSource{}, "no volume plugin matched", func(v reflect.Value) corev1.VolumeSource { return v.Interface().(corev1.VolumeSource) })
	each(corev1.VolumeProjection{}, "not supported on this node", func(v reflect.Value) corev1.VolumeSource {
		return corev1.VolumeSource{Projected: &corev1.ProjectedVolumeSource{Sources: []corev1.VolumeProjection{v.Interface().(corev1.VolumeProjection)}}}
	})
}

func TestHugePages(t *testing.T) {
	m := newManager(t, &world{})
	pod := newPod("p", volume("huge", corev1.VolumeSource{EmptyDir: &corev1.EmptyDirVolumeSource{Medium: corev1.StorageMediumHugePages}}))
	if _, err := m.Prepare(t.Context(), pod); err == nil || !strings.Contains(err.Error(), "exactly one size") {
		t.Errorf("a pod that asks for none: %v", err)
	}
	pod.Spec.Containers[0].Resources.Requests = corev1.ResourceList{"hugepages-2Mi": resource.MustParse("2Mi")}
	var info unix.Statfs_t
	if err := unix.Statfs(prepared(t, m, pod)["huge"].HostPath, &info); err != nil || info.Type != unix.HUGETLBFS_MAGIC || info.Bsize != 2<<20 {
		t.Errorf("file system %x with blocks of %d, %v", info.Type, info.Bsize, err)
	}
}

func TestBlockVolumes(t *testing.T) {
	device, _ := newDisk(t, 1<<20)
	w := &world{}
	w.bind("disk", corev1.PersistentVolumeSource{Local: &corev1.LocalVolumeSource{Path: device}}, corev1.ClaimBound)
	block := corev1.PersistentVolumeBlock
	w.volumes["disk"].Spec.VolumeMode = &block
	m := newManager(t, w)
	pod := newPod("p", volume("v", corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: "disk"}}))
	c := &pod.Spec.Containers[0]
	c.VolumeMounts, c.VolumeDevices = nil, []corev1.VolumeDevice{{Name: "v", DevicePath: "/dev/disk"}}
	if _, err := m.Prepare(t.Context(), pod); err != nil {
		t.Fatal(err)
	}
	_, devices, err := m.Mounts(t.Context(), pod, c, nil)
	if err != nil || len(devices) != 1 || devices[0].HostPath != device || devices[0].ContainerPath != "/dev/disk" ||
		devices[0].Permissions != "rwm" {
		t.Errorf("%+v, %v", devices, err)
	}
	c.VolumeMounts = []corev1.VolumeMount{{Name: "v", MountPath: "/x"}}
	if _, _, err := m.Mounts(t.Context(), pod, c, nil); err == nil {
		t.Error("a device was mounted as a directory")
	}
	if _, err := m.Prepare(t.Context(), pod); err == nil || !strings.Contains(err.Error(), "has volumeMode Block, but is specified in volumeMounts") {
		t.Errorf("a device as a directory: %v", err)
	}
	c.VolumeMounts = nil
	w.volumes["disk"].Spec.Local.Path = t.TempDir()
	if _, err := m.Prepare(t.Context(), pod); err == nil || !strings.Contains(err.Error(), "is not a block device") {
		t.Errorf("a directory as a device: %v", err)
	}
	w.volumes["disk"].Spec.VolumeMode = nil
	if _, err := m.Prepare(t.Context(), pod); err == nil || !strings.Contains(err.Error(), "Filesystem, but is specified in volumeDevices") {
		t.Errorf("a file system as a device: %v", err)
	}
}

func TestEnvFilesAreRegularFiles(t *testing.T) {
	m, pod := newManager(t, &world{}), newPod("p", volume("disk", corev1.VolumeSource{EmptyDir: &corev1.EmptyDirVolumeSource{}}))
	if err := unix.Mkfifo(filepath.Join(prepared(t, m, pod)["disk"].HostPath, "env"), 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := m.File(pod, "disk", "env"); !errors.Is(err, safefile.ErrNotRegular) {
		t.Errorf("error %v", err)
	}
}
