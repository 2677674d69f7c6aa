package controllers

import (
	"context"
	"errors"
	"slices"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/client-go/kubernetes"
	"k8s.io/klog/v2"
	"k8s.io/utils/ptr"

	"shoal/runtime/csi"
)

// deleteObsolete deletes the attachments whose driver no longer requires them. Upstream's controller ignores those at startup, and provisioners do
// not delete a volume that has an attachment.
func (e *environment) deleteObsolete(ctx context.Context, client kubernetes.Interface) {
	all, failed := e.informers.Storage().V1().VolumeAttachments().Lister().List(labels.Everything())
	for _, a := range all {
		if !e.obsolete(a) {
			continue
		}
		err := client.StorageV1().VolumeAttachments().Delete(ctx, a.Name, metav1.DeleteOptions{Preconditions: metav1.NewUIDPreconditions(string(a.UID))})
		if !apierrors.IsNotFound(err) {
			failed = errors.Join(failed, err)
		}
	}
	if failed != nil && ctx.Err() == nil {
		klog.FromContext(ctx).Error(failed, "could not delete volume attachments that no driver needs")
	}
}

// obsolete reports whether an attachment's driver requires no attachments, and its node no longer uses the volume.
func (e *environment) obsolete(a *storagev1.VolumeAttachment) bool {
	driver, err := e.informers.Storage().V1().CSIDrivers().Lister().Get(a.Spec.Attacher)
	if err != nil || ptr.Deref(driver.Spec.AttachRequired, true) || a.DeletionTimestamp != nil || a.Spec.Source.PersistentVolumeName == nil {
		return false
	}
	volume, err := e.informers.Core().V1().PersistentVolumes().Lister().Get(*a.Spec.Source.PersistentVolumeName)
	if err != nil || volume.Spec.CSI == nil {
		return apierrors.IsNotFound(err)
	}
	node, err := e.informers.Core().V1().Nodes().Lister().Get(a.Spec.NodeName)
	if err != nil {
		return apierrors.IsNotFound(err)
	}
	name := csi.UniqueName(volume.Spec.CSI.Driver, volume.Spec.CSI.VolumeHandle)
	return !slices.Contains(node.Status.VolumesInUse, name) &&
		!slices.ContainsFunc(node.Status.VolumesAttached, func(v corev1.AttachedVolume) bool { return v.Name == name })
}
