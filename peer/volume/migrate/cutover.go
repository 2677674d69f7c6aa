package migrate

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/client-go/util/retry"

	"shoal/internal/rules/moves"
	"shoal/internal/sleep"
	"shoal/placement"
	"shoal/runtime/filetree"
)

// bindTimeout limits how long the old claim may take to go, and the new one to be admitted and bound.
const bindTimeout = time.Minute

var conflictRetries = wait.Backoff{Steps: 20, Duration: 10 * time.Millisecond, Factor: 1.2, Jitter: 0.2}

var errStale = errors.New("the claim or its files have changed since they were copied")

var errNoSource = errors.New("the source cannot be read")

// switchClaims binds all claims of a set to their verified copies. They stay held.
func (m Migrator) switchClaims(ctx context.Context, s set) error {
	for _, j := range s {
		if err := m.checkUnchanged(ctx, j); err != nil {
			return err
		}
	}
	for _, j := range s {
		if err := m.bind(ctx, j, j.NewClaim); err != nil {
			return err
		}
	}
	for _, j := range s {
		if len(j.Workloads) > 0 { // this also finds a target that has died, while moving back is still safe
			var target filetree.Summary
			if err := m.ask(ctx, j.Target, filetree.OpSummarize, &target); err != nil {
				return err
			}
			j.TargetFingerprint = target.Fingerprint
		}
	}
	return m.save(ctx, s, moves.Switched)
}

// checkUnchanged locks a claim that still has its source, and makes sure that the copy is current.
func (m Migrator) checkUnchanged(ctx context.Context, j *journal) error {
	claim, err := m.claim(ctx, j)
	if err != nil || claim != nil && claim.Spec.VolumeName == j.Target.Volume {
		return err
	}
	if err := m.lockClaim(ctx, j); err != nil {
		return err
	}
	// A pod with a nodeName may have come and gone despite the hold.
	var now filetree.Summary
	if err := m.askSource(ctx, j, &now); err != nil {
		if _, missing := m.reachableNode(ctx, j.Source.Node); apierrors.IsNotFound(missing) { // the user has given that host up
			j.KeepSource = true
			return nil
		}
		return fmt.Errorf("%w: %w", errNoSource, err)
	}
	if now.Fingerprint != j.Fingerprint {
		return errStale
	}
	return nil
}

// askSource summarizes the source on a node that has it now: the replicas of a volume may have moved since the migration began.
func (m Migrator) askSource(ctx context.Context, j *journal, summary *filetree.Summary) error {
	source, err := m.Client.CoreV1().PersistentVolumes().Get(ctx, j.Source.Volume, metav1.GetOptions{})
	if err != nil {
		return err
	}
	node, err := m.sourceNode(source, j.Source.Node)
	if err != nil {
		return err
	}
	j.Source.Node = node
	return m.ask(ctx, j.Source, filetree.OpSummarize, summary)
}

// claim returns nil if the claim does not exist.
func (m Migrator) claim(ctx context.Context, j *journal) (*corev1.PersistentVolumeClaim, error) {
	claim, err := m.Client.CoreV1().PersistentVolumeClaims(j.Claim.Namespace).Get(ctx, j.Claim.Name, metav1.GetOptions{})
	if err != nil {
		return nil, ignoreNotFound(err)
	}
	return claim, nil
}

// lockClaim deletes the original claim, but keeps it terminating with a finalizer. Pods cannot start with such a claim, and a StatefulSet cannot
// replace it with an empty one.
func (m Migrator) lockClaim(ctx context.Context, j *journal) error {
	claims := m.Client.CoreV1().PersistentVolumeClaims(j.Claim.Namespace)
	err := retry.RetryOnConflict(conflictRetries, func() error {
		claim, err := m.claim(ctx, j)
		if err != nil || claim == nil || claim.UID != j.ClaimUID || claim.DeletionTimestamp != nil {
			return err
		}
		if err := m.checkStopped(ctx, set{j}); err != nil {
			return err
		}
		if !claim.Spec.Resources.Requests.Storage().Equal(*j.Claim.Spec.Resources.Requests.Storage()) {
			return errStale
		}
		if !slices.Contains(claim.Finalizers, marker) {
			claim.Finalizers = append(claim.Finalizers, marker)
			if claim, err = claims.Update(ctx, claim, metav1.UpdateOptions{}); err != nil {
				return err
			}
		}
		if err := m.setPolicy(ctx, j.Source.Volume, corev1.PersistentVolumeReclaimRetain); err != nil {
			return err
		}
		// A rollback that begins after this check removes the finalizer first, and so fails the precondition.
		if err := m.checkPhase(ctx, j); err != nil {
			return err
		}
		return claims.Delete(ctx, claim.Name, *metav1.NewRVDeletionPrecondition(claim.ResourceVersion))
	})
	if err != nil {
		return err
	}
	return m.checkStopped(ctx, set{j})
}

// bind makes sure that the claim exists and is bound to the volume that a manifest names. It lets a terminating claim go first. A claim that
// bind creates is held.
func (m Migrator) bind(ctx context.Context, j *journal, manifest *corev1.PersistentVolumeClaim) error {
	manifest = manifest.DeepCopy()
	metav1.SetMetaDataAnnotation(&manifest.ObjectMeta, moves.Hold, "true")
	ctx, cancel := context.WithTimeout(ctx, bindTimeout)
	defer cancel()
	return sleep.Until(ctx, sleep.Poll{Every: 20 * time.Millisecond, Timeout: sleep.Forever}, func() (string, error) {
		waitingFor, err := m.bindStep(ctx, j, manifest)
		if apierrors.IsConflict(err) || apierrors.IsAlreadyExists(err) || apierrors.IsForbidden(err) { // a quota counts the old claim a little longer
			return err.Error(), nil
		}
		return waitingFor, err
	})
}

// bindStep takes the next step of bind, and returns what it waits for.
func (m Migrator) bindStep(ctx context.Context, j *journal, manifest *corev1.PersistentVolumeClaim) (waitingFor string, err error) {
	claims, volume := m.Client.CoreV1().PersistentVolumeClaims(manifest.Namespace), manifest.Spec.VolumeName
	claim, err := m.claim(ctx, j)
	switch {
	case err != nil:
		return "", err
	case claim == nil:
		if err := m.checkPhase(ctx, j); err != nil {
			return "", err
		}
		available, err := m.reserve(ctx, volume, manifest)
		if err == nil && available {
			_, err = claims.Create(ctx, manifest, metav1.CreateOptions{})
		}
		return "the claim is not bound yet", err
	case slices.Contains(claim.Finalizers, marker):
		claim.Finalizers = slices.DeleteFunc(claim.Finalizers, func(f string) bool { return f == marker })
		_, err = claims.Update(ctx, claim, metav1.UpdateOptions{})
		return "the old claim is still terminating", ignoreNotFound(err)
	case claim.DeletionTimestamp != nil:
		return "the old claim is still terminating, because of a pod or a finalizer", m.dropProtection(ctx, j, claim)
	case j.Phase == moves.Aborting && claim.Spec.VolumeName == j.Target.Volume:
		return "the claim still has the new volume", claims.Delete(ctx, claim.Name, *metav1.NewRVDeletionPrecondition(claim.ResourceVersion))
	case claim.Spec.VolumeName != volume:
		return "", fmt.Errorf("claim %s/%s was re-created with another volume: stop its workload and delete it", claim.Namespace, claim.Name)
	case claim.UID != j.ClaimUID && len(manifest.ManagedFields) > 0 && !slices.ContainsFunc(claim.ManagedFields, isApplied):
		claim.ManagedFields = manifest.ManagedFields // a creation gives all fields to the creator
		_, err = claims.Update(ctx, claim, metav1.UpdateOptions{})
		return "the claim lacks its field managers", err
	case claim.Status.Phase != corev1.ClaimBound:
		return "the claim is not bound yet", nil
	default:
		return "", nil
	}
}

// dropProtection lets the replaced claim go if only finished pods hold it. Kubernetes would keep it until those pods are deleted, and their exit
// codes with them. As there, a pod without a node does not count: it cannot start with a terminating claim.
func (m Migrator) dropProtection(ctx context.Context, j *journal, claim *corev1.PersistentVolumeClaim) error {
	if claim.UID != j.ClaimUID && claim.Spec.VolumeName != j.Target.Volume || !slices.Contains(claim.Finalizers, claimProtection) {
		return nil
	}
	pods, err := m.Client.CoreV1().Pods(claim.Namespace).List(ctx, metav1.ListOptions{})
	if err != nil {
		return err
	}
	holders := slices.DeleteFunc(pods.Items, func(pod corev1.Pod) bool { return pod.Spec.NodeName == "" || !Uses(&pod, claim.Name) })
	if len(holders) == 0 || slices.ContainsFunc(holders, func(pod corev1.Pod) bool { return !placement.Finished(&pod) }) {
		return nil
	}
	claim.Finalizers = slices.DeleteFunc(claim.Finalizers, func(f string) bool { return f == claimProtection })
	_, err = m.Client.CoreV1().PersistentVolumeClaims(claim.Namespace).Update(ctx, claim, metav1.UpdateOptions{})
	return ignoreNotFound(err)
}

// reserve makes a volume available to the next claim of a name, and to no other. It reports whether the volume binder has seen that: a claim
// that is created earlier is only bound at the binder's next resync.
func (m Migrator) reserve(ctx context.Context, volume string, claim *corev1.PersistentVolumeClaim) (available bool, err error) {
	err = m.updateVolume(ctx, volume, func(pv *corev1.PersistentVolume) error {
		if pv.DeletionTimestamp != nil {
			return fmt.Errorf("volume %s is being deleted", pv.Name)
		}
		available = pv.Status.Phase == corev1.VolumeAvailable && pv.Spec.ClaimRef != nil && pv.Spec.ClaimRef.UID == ""
		pv.Spec.ClaimRef = &corev1.ObjectReference{APIVersion: "v1", Kind: "PersistentVolumeClaim", Namespace: claim.Namespace, Name: claim.Name}
		return nil
	})
	return available, err
}

func (m Migrator) setPolicy(ctx context.Context, volume string, policy corev1.PersistentVolumeReclaimPolicy) error {
	return m.updateVolume(ctx, volume, func(pv *corev1.PersistentVolume) error { pv.Spec.PersistentVolumeReclaimPolicy = policy; return nil })
}

func ignoreNotFound(err error) error {
	if apierrors.IsNotFound(err) {
		return nil
	}
	return err
}
