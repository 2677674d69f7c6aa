package migrate

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/client-go/util/retry"

	"shoal/internal/sleep"
	"shoal/peer/volume/reclaim"
	"shoal/placement"
	"shoal/runtime/filetree"
)

// bindTimeout limits how long the old claim may take to go, and the new one to be admitted and bound.
const bindTimeout = time.Minute

var conflictRetries = wait.Backoff{Steps: 20, Duration: 10 * time.Millisecond, Factor: 1.2, Jitter: 0.2}

var errStale = errors.New("the claim or its files have changed since they were copied")

// complete binds the claim to the verified copy, and releases the source.
func (m Migrator) complete(ctx context.Context, j *journal) error {
	name := j.Claim.Namespace + "/" + j.Claim.Name
	var err error
	if j.Phase == switching {
		m.say("The copy is verified. Switching the claim.")
		err = m.switchClaim(ctx, j)
	}
	if errors.Is(err, errStale) {
		if err = m.rollBack(ctx, j); err == nil {
			return fmt.Errorf("%w, so the migration was rolled back; the claim keeps its volume", errStale)
		}
	}
	policy := j.SourcePolicy
	if j.KeepSource {
		policy = corev1.PersistentVolumeReclaimRetain
	}
	if err == nil {
		err = ignoreNotFound(m.setPolicy(ctx, j.Source.Volume, policy))
	}
	if err == nil {
		err = m.updateTarget(ctx, j, switched, func(pv *corev1.PersistentVolume) {
			pv.Spec.PersistentVolumeReclaimPolicy = j.TargetPolicy
			removeJournal(pv)
		})
	}
	if err != nil {
		return fmt.Errorf("%w; no data is lost: run the command again to complete the migration, or with --abort to roll it back", err)
	}
	if policy == corev1.PersistentVolumeReclaimRetain {
		m.say("The old volume %s is retained.", j.Source.Volume)
	}
	if class := *j.NewClaim.Spec.StorageClassName; class != *j.Claim.Spec.StorageClassName {
		m.say("Set storageClassName: %s in the manifest or chart that defines the claim.", class)
	}
	m.say("Claim %s is migrated to volume %s on %s.", name, j.Target.Volume, j.Target.Node)
	return nil
}

func (m Migrator) switchClaim(ctx context.Context, j *journal) error {
	claim, err := m.claim(ctx, j)
	if err != nil {
		return err
	}
	if claim == nil || claim.Spec.VolumeName != j.Target.Volume {
		if err := m.lockClaim(ctx, j); err != nil {
			return err
		}
		// No new pod can use the claim now. One may have come and gone since the copy began.
		var now filetree.Summary
		if err := m.askSource(ctx, j, &now); err != nil {
			return err
		}
		if now.Fingerprint != j.Fingerprint {
			return errStale
		}
	}
	if err := m.bind(ctx, j, j.NewClaim, switching); err != nil {
		return err
	}
	return m.advance(ctx, j, switching, switched)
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
	return m.ask(ctx, Location{Node: node, Volume: source.Name}, filetree.OpSummarize, summary)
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
		if err := m.checkUnused(ctx, claim); err != nil {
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
		if err := m.advance(ctx, j, switching, switching); err != nil {
			return err
		}
		return claims.Delete(ctx, claim.Name, *metav1.NewRVDeletionPrecondition(claim.ResourceVersion))
	})
	if err != nil {
		return err
	}
	return m.checkUnused(ctx, j.Claim)
}

// bind makes sure that the claim exists and is bound to the volume that a manifest names. It lets a terminating claim go first.
func (m Migrator) bind(ctx context.Context, j *journal, manifest *corev1.PersistentVolumeClaim, in phase) error {
	ctx, cancel := context.WithTimeout(ctx, bindTimeout)
	defer cancel()
	for {
		waitingFor, err := m.bindStep(ctx, j, manifest, in)
		if apierrors.IsConflict(err) || apierrors.IsAlreadyExists(err) || apierrors.IsForbidden(err) { // a quota counts the old claim a little longer
			waitingFor, err = err.Error(), nil
		}
		if err != nil || waitingFor == "" {
			return err
		}
		if err := sleep.For(ctx, 20*time.Millisecond); err != nil {
			return fmt.Errorf("%s: %w", waitingFor, err)
		}
	}
}

// bindStep takes the next step of bind, and returns what it waits for.
func (m Migrator) bindStep(ctx context.Context, j *journal, manifest *corev1.PersistentVolumeClaim, in phase) (waitingFor string, err error) {
	claims, volume := m.Client.CoreV1().PersistentVolumeClaims(manifest.Namespace), manifest.Spec.VolumeName
	claim, err := m.claim(ctx, j)
	switch {
	case err != nil:
		return "", err
	case claim == nil:
		if err := m.advance(ctx, j, in, in); err != nil {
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
	case claim.Spec.VolumeName != volume:
		return "", fmt.Errorf("claim %s/%s was re-created with another volume: stop its workload and delete it", claim.Namespace, claim.Name)
	case claim.Status.Phase != corev1.ClaimBound:
		return "the claim is not bound yet", nil
	default:
		return "", nil
	}
}

// dropProtection lets the original claim go if only finished pods hold it. Kubernetes would keep it until those pods are deleted, and their exit
// codes with them. As there, a pod without a node does not count: it cannot start with a terminating claim.
func (m Migrator) dropProtection(ctx context.Context, j *journal, claim *corev1.PersistentVolumeClaim) error {
	if claim.UID != j.ClaimUID || !slices.Contains(claim.Finalizers, claimProtection) {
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

// rollBack leaves the claim bound to its source, and discards the target. It refuses once pods may have written to the target.
func (m Migrator) rollBack(ctx context.Context, j *journal) error {
	if j.Phase != copying {
		claim, err := m.claim(ctx, j)
		if err != nil {
			return err
		}
		if j.Phase == switched || claim != nil && claim.Spec.VolumeName == j.Target.Volume {
			return errors.New("the claim already has its new volume, so the migration cannot be rolled back: run the command without --abort")
		}
		if err := m.advance(ctx, j, j.Phase, aborting); err != nil {
			return err
		}
		if err := m.bind(ctx, j, j.Claim, aborting); err != nil {
			return fmt.Errorf("%w; no data is lost: run the command again with --abort", err)
		}
		if err := m.setPolicy(ctx, j.Source.Volume, j.SourcePolicy); err != nil {
			return err
		}
	}
	if j.LocalTarget { // a node deletes only the volumes whose directory it has
		brief, cancel := context.WithTimeout(ctx, 3*time.Second)
		_ = m.Files(brief, j.Target, opCreate, nil, io.Discard) // an unreachable node must not prevent the rollback
		cancel()
	}
	return ignoreNotFound(m.updateTarget(ctx, j, j.Phase, func(pv *corev1.PersistentVolume) {
		pv.Spec.ClaimRef = &corev1.ObjectReference{Namespace: j.Claim.Namespace, Name: j.Claim.Name, UID: reclaim.Discarded}
		pv.Spec.PersistentVolumeReclaimPolicy = corev1.PersistentVolumeReclaimDelete
		removeJournal(pv)
	}))
}

func ignoreNotFound(err error) error {
	if apierrors.IsNotFound(err) {
		return nil
	}
	return err
}
