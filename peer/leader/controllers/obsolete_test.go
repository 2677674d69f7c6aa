package controllers

import (
	"slices"
	"testing"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/kubernetes/fake"
)

// TestObsoleteAttachmentsAreDeleted: their driver no longer requires attachments, and their node no longer uses the volume.
func TestObsoleteAttachmentsAreDeleted(t *testing.T) {
	meta := func(name string) metav1.ObjectMeta { return metav1.ObjectMeta{Name: name} }
	volume := func(name, driver string) *corev1.PersistentVolume {
		return &corev1.PersistentVolume{ObjectMeta: meta(name), Spec: corev1.PersistentVolumeSpec{
			PersistentVolumeSource: corev1.PersistentVolumeSource{CSI: &corev1.CSIPersistentVolumeSource{Driver: driver, VolumeHandle: name}},
		}}
	}
	attachment := func(name, driver, volume, node string) *storagev1.VolumeAttachment {
		return &storagev1.VolumeAttachment{ObjectMeta: meta(name), Spec: storagev1.VolumeAttachmentSpec{
			Attacher: driver, NodeName: node, Source: storagev1.VolumeAttachmentSource{PersistentVolumeName: &volume},
		}}
	}
	objects := []runtime.Object{
		&storagev1.CSIDriver{ObjectMeta: meta("local"), Spec: storagev1.CSIDriverSpec{AttachRequired: new(false)}},
		&storagev1.CSIDriver{ObjectMeta: meta("cloud")},
		volume("idle", "local"), volume("busy", "local"), volume("disk", "cloud"),
		&corev1.Node{ObjectMeta: meta("a"), Status: corev1.NodeStatus{VolumesInUse: []corev1.UniqueVolumeName{"kubernetes.io/csi/local^busy"}}},
		attachment("needless", "local", "idle", "a"), attachment("in-use", "local", "busy", "a"), attachment("needed", "cloud", "disk", "a"),
		attachment("unknown", "gone", "idle", "a"), attachment("of-no-node", "local", "busy", "b"),
	}
	client := fake.NewClientset(objects...)
	e := &environment{informers: informers.NewSharedInformerFactory(client, 0)}
	storage, core := e.informers.Storage().V1(), e.informers.Core().V1()
	// Requesting an informer registers it, so that the factory starts it.
	storage.VolumeAttachments().Informer()
	storage.CSIDrivers().Informer()
	core.PersistentVolumes().Informer()
	core.Nodes().Informer()
	e.informers.StartWithContext(t.Context())
	e.informers.WaitForCacheSync(t.Context().Done())
	e.deleteObsolete(t.Context(), client)
	left, err := client.StorageV1().VolumeAttachments().List(t.Context(), metav1.ListOptions{})
	if err != nil {
		t.Fatal(err)
	}
	var names []string
	for _, a := range left.Items {
		names = append(names, a.Name)
	}
	slices.Sort(names)
	if !slices.Equal(names, []string{"in-use", "needed", "unknown"}) {
		t.Errorf("%q are left", names)
	}
}
