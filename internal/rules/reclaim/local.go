package reclaim

import (
	"context"
	"slices"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
)

// Finalizer holds the object of a kept local volume until its node has deleted the directory. A node never deletes data whose object is gone,
// because it may have missed a change to the policy Retain.
//
// Only the node adds the finalizer, and only to a kept volume.
const Finalizer = "shoal.io/kept-volume"

// Held reports whether a volume has the Finalizer.
func Held(pv *corev1.PersistentVolume) bool { return slices.Contains(pv.Finalizers, Finalizer) }

// NodeOf returns the node of a provisioned local volume, or "" if its affinity names none.
func NodeOf(pv *corev1.PersistentVolume) string {
	if pv.Spec.NodeAffinity == nil || pv.Spec.NodeAffinity.Required == nil {
		return ""
	}
	for _, term := range pv.Spec.NodeAffinity.Required.NodeSelectorTerms {
		for _, e := range term.MatchExpressions {
			if e.Key == corev1.LabelHostname && len(e.Values) == 1 {
				return e.Values[0]
			}
		}
	}
	return ""
}

// Local takes the next step for a local volume on its node. kept is the result of Kept, and remove deletes a volume's directory. Unless done
// is true, the caller calls again later. It also does so for each new version of the volume.
func Local(ctx context.Context, client kubernetes.Interface, pv *corev1.PersistentVolume, kept bool,
	remove func(name string) error) (done bool, err error) {
	deleting := pv.DeletionTimestamp != nil
	switch {
	case !Released(pv) && deleting && deletesWithClaim(pv): // an undo came first, and its claim needs the object
		return true, nil
	case !Released(pv):
		err = SetHeld(ctx, client, pv, false)
		return err == nil, err
	case kept:
		return false, SetHeld(ctx, client, pv, true)
	}
	if confirmed, err := Confirm(ctx, client, pv); !confirmed {
		return false, err
	}
	options := metav1.NewPreconditionDeleteOptions(string(pv.UID))
	if Held(pv) && !deleting {
		// The object goes first. No later undo takes the volume then, and the next step sees the claim of an earlier one.
		options.Preconditions.ResourceVersion = &pv.ResourceVersion
	} else if err := remove(pv.Name); err != nil {
		return false, err
	}
	if deleting {
		err = SetHeld(ctx, client, pv, false)
	} else {
		err = ignoreGone(client.CoreV1().PersistentVolumes().Delete(ctx, pv.Name, *options))
	}
	return err == nil, err
}

// SetHeld adds or removes the Finalizer. It fails with a conflict if the volume has changed.
func SetHeld(ctx context.Context, client kubernetes.Interface, pv *corev1.PersistentVolume, held bool) error {
	if Held(pv) == held {
		return nil
	}
	next := pv.DeepCopy()
	next.Finalizers = slices.DeleteFunc(next.Finalizers, func(f string) bool { return f == Finalizer })
	if held {
		next.Finalizers = append(next.Finalizers, Finalizer)
	}
	_, err := client.CoreV1().PersistentVolumes().Update(ctx, next, metav1.UpdateOptions{})
	return ignoreGone(err)
}

func ignoreGone(err error) error {
	if apierrors.IsNotFound(err) {
		return nil
	}
	return err
}
