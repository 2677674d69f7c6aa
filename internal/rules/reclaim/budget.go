package reclaim

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/record"
	storagehelpers "k8s.io/component-helpers/storage/volume"
)

// A ResourceQuota counts claims, and a kept volume has none. By creating and deleting claims, a tenant could fill the disks. So a kept volume
// is deleted early once the namespace's kept volumes that were created after its release alone exceed a quota.
//
// Volumes that existed at the same time never displace each other, so deleting all claims of a namespace loses nothing. Neither does deleting
// the empty claims that a controller has created in their place. A namespace keeps at most twice its quota.

// BudgetAnnotation is "true" on a volume that may be deleted early. The provisioners set it. Other volumes only get a warning;
// a tenant cannot add to them.
const BudgetAnnotation = "shoal.io/kept-budget"

// Trim deletes the kept volumes that exceed their namespace's budget. volumes are the released ones of Shoal's provisioners, and keep is the
// setting keep-deleted.
func Trim(ctx context.Context, client kubernetes.Interface, events record.EventRecorder, volumes []*corev1.PersistentVolume,
	keep time.Duration, now time.Time) error {
	byNamespace := map[string][]*corev1.PersistentVolume{}
	for _, pv := range volumes {
		if Released(pv) && Kept(pv, keep, now) {
			byNamespace[pv.Spec.ClaimRef.Namespace] = append(byNamespace[pv.Spec.ClaimRef.Namespace], pv)
		}
	}
	var errs []error
	for _, namespace := range slices.Sorted(maps.Keys(byNamespace)) {
		kept := byNamespace[namespace]
		if len(kept) < 2 {
			continue
		}
		quotas, err := client.CoreV1().ResourceQuotas(namespace).List(ctx, metav1.ListOptions{})
		if err != nil {
			errs = append(errs, err)
			continue
		}
		slices.SortFunc(kept, byCreation)
		for i, pv := range kept {
			if quota := exceeded(quotas.Items, pv, kept[i+1:]); quota != "" {
				errs = append(errs, evict(ctx, client, events, pv, quota))
			}
		}
	}
	return errors.Join(errs...)
}

func byCreation(a, b *corev1.PersistentVolume) int {
	return cmp.Or(a.CreationTimestamp.Compare(b.CreationTimestamp.Time),
		a.Status.LastPhaseTransitionTime.Compare(b.Status.LastPhaseTransitionTime.Time), cmp.Compare(a.Name, b.Name))
}

// exceeded returns the name of a quota that the successors of a volume exceed, or "". newer are the kept volumes that were created after it.
func exceeded(quotas []corev1.ResourceQuota, pv *corev1.PersistentVolume, newer []*corev1.PersistentVolume) string {
	for _, quota := range quotas {
		if len(quota.Spec.Scopes) > 0 || quota.Spec.ScopeSelector != nil {
			continue
		}
		for name, hard := range quota.Spec.Hard {
			if _, counts := usage(pv, name); !counts {
				continue
			}
			var used resource.Quantity
			for _, successor := range newer {
				if amount, counts := usage(successor, name); counts && !successor.CreationTimestamp.Before(pv.Status.LastPhaseTransitionTime) {
					used.Add(amount)
				}
			}
			if used.Cmp(hard) > 0 {
				return quota.Name
			}
		}
	}
	return ""
}

// usage is what a volume's claim counted for one key of a quota.
// https://kubernetes.io/docs/concepts/policy/resource-quotas/#storage-resource-quota
func usage(pv *corev1.PersistentVolume, name corev1.ResourceName) (amount resource.Quantity, counts bool) {
	const claims, storage = corev1.ResourcePersistentVolumeClaims, corev1.ResourceRequestsStorage
	class := corev1.ResourceName(storagehelpers.GetPersistentVolumeClass(pv) + ".storageclass.storage.k8s.io/")
	switch name {
	case claims, "count/" + claims, class + claims:
		return *resource.NewQuantity(1, resource.DecimalSI), true
	case storage, class + storage:
		return pv.Spec.Capacity[corev1.ResourceStorage], true
	}
	return amount, false
}

// evict deletes a volume's object, as an administrator would. Its finalizer then has the data deleted.
func evict(ctx context.Context, client kubernetes.Interface, events record.EventRecorder, pv *corev1.PersistentVolume, quota string) error {
	claim := pv.Spec.ClaimRef
	if pv.Annotations[BudgetAnnotation] != "true" {
		events.Eventf(pv, corev1.EventTypeWarning, "KeptVolumeOverBudget", "The kept volumes of namespace %s exceed its quota %s. This volume "+
			"stays, because it lacks the annotation %s", claim.Namespace, quota, BudgetAnnotation)
		return nil
	}
	if !Held(pv) && !slices.Contains(pv.Finalizers, storagehelpers.PVDeletionProtectionFinalizer) { // its data would stay for good
		return nil
	}
	if confirmed, err := Confirm(ctx, client, pv); !confirmed {
		return err
	}
	unchanged := &metav1.Preconditions{UID: &pv.UID, ResourceVersion: &pv.ResourceVersion}
	if err := client.CoreV1().PersistentVolumes().Delete(ctx, pv.Name, metav1.DeleteOptions{Preconditions: unchanged}); err != nil {
		return ignoreGone(err)
	}
	// The event is about the claim, so that the namespace's users see it.
	events.Eventf(claim, corev1.EventTypeWarning, "KeptVolumeOverBudget", "Deleted the kept volume %s early: the volumes that were created and "+
		"deleted after it exceed the quota %s", pv.Name, quota)
	return nil
}
