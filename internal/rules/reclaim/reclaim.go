// Package reclaim decides whether the data of a PersistentVolume may be deleted. The local and the replicated provisioner share these rules.
package reclaim

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
)

// Released reports whether a volume has the reclaim policy Delete and has lost its claim.
//
// The phase alone does not tell: the binder updates the phase a moment after the spec. A volume whose claimRef or claim UID was just cleared, to
// bind the volume again, still has the phase Released.
func Released(pv *corev1.PersistentVolume) bool {
	return deletesWithClaim(pv) && pv.Status.Phase == corev1.VolumeReleased
}

func deletesWithClaim(pv *corev1.PersistentVolume) bool {
	return pv.Spec.PersistentVolumeReclaimPolicy == corev1.PersistentVolumeReclaimDelete && pv.Spec.ClaimRef != nil && pv.Spec.ClaimRef.UID != ""
}

// Discarded is the claim UID of a volume that is not kept: the target of an aborted migration, or the volume of a deleted preview.
const Discarded = "discarded"

// Kept reports whether a released volume still waits for `peer undo`. keep is the setting keep-deleted, and nodes are those that store the volume.
// The wait ends early if one of them needs the volume's space, or if the volume's object is deleted by hand.
func Kept(pv *corev1.PersistentVolume, keep time.Duration, now time.Time, nodes ...*corev1.Node) bool {
	released := pv.Status.LastPhaseTransitionTime
	if keep <= 0 || released == nil || pv.DeletionTimestamp != nil || slices.ContainsFunc(nodes, needsSpaceOf(pv)) {
		return false
	}
	return now.Before(released.Add(keep)) && (pv.Spec.ClaimRef == nil || pv.Spec.ClaimRef.UID != Discarded)
}

// ReasonDeletedEarly is the reason of the event about a kept volume that is deleted for its space.
const ReasonDeletedEarly = "KeptVolumeDeleted"

// DeletedEarly returns the message of that event if only a node's need for space ends the wait of a volume, and otherwise "".
func DeletedEarly(pv *corev1.PersistentVolume, keep time.Duration, now time.Time, nodes ...*corev1.Node) string {
	if !Released(pv) || !Kept(pv, keep, now) || Kept(pv, keep, now, nodes...) {
		return ""
	}
	claim, node := pv.Spec.ClaimRef, nodes[slices.IndexFunc(nodes, needsSpaceOf(pv))]
	return fmt.Sprintf("Deleting the kept volume of claim %s/%s before keep-deleted is over, because node %s needs its disk space",
		claim.Namespace, claim.Name, node.Name)
}

const neededText = "; it needs the space of the kept volumes "

// Needed returns the end of the message of a node's condition DiskPressure, with which the node asks for the deletion of kept volumes. Only the
// node knows whether that ends its shortage.
func Needed(volumes []string) string {
	if len(volumes) == 0 {
		return ""
	}
	return neededText + strings.Join(volumes, " ")
}

func needsSpaceOf(pv *corev1.PersistentVolume) func(*corev1.Node) bool {
	return func(node *corev1.Node) bool {
		return node != nil && slices.ContainsFunc(node.Status.Conditions, func(c corev1.NodeCondition) bool {
			_, names, _ := strings.Cut(c.Message, neededText)
			return c.Type == corev1.NodeDiskPressure && c.Status != corev1.ConditionUnknown && slices.Contains(strings.Fields(names), pv.Name)
		})
	}
}

// Confirm is the last check before a deletion. It reports whether the volume is Released, is still stored as the caller saw it, and is not
// reserved for an existing claim.
func Confirm(ctx context.Context, client kubernetes.Interface, pv *corev1.PersistentVolume) (bool, error) {
	if !Released(pv) {
		return false, nil
	}
	ref := pv.Spec.ClaimRef
	claim, err := client.CoreV1().PersistentVolumeClaims(ref.Namespace).Get(ctx, ref.Name, metav1.GetOptions{})
	switch {
	case apierrors.IsNotFound(err):
	case err != nil:
		return false, err
	case claim.UID == ref.UID && (claim.Spec.VolumeName == "" || claim.Spec.VolumeName == pv.Name):
		return false, nil
	}
	stored, err := client.CoreV1().PersistentVolumes().Get(ctx, pv.Name, metav1.GetOptions{})
	if apierrors.IsNotFound(err) {
		return false, nil // its policy may have changed before it was deleted
	}
	return err == nil && stored.ResourceVersion == pv.ResourceVersion, err
}
