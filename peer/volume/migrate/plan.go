package migrate

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/uuid"
	"k8s.io/component-helpers/storage/volume"
	"k8s.io/utils/ptr"

	"shoal/internal/rules/guest"
	"shoal/internal/rules/localvolume"
	"shoal/internal/rules/moves"
	"shoal/internal/rules/reclaim"
	"shoal/internal/units"
	"shoal/peer/node"
	"shoal/peer/volume/controller"
	"shoal/peer/wire/adminapi"
	"shoal/placement"
	"shoal/placement/replvol"
	"shoal/runtime/filetree"
)

// plan is a migration that has not begun.
type plan struct {
	*journal
	sourceClass string
	files       filetree.Summary
	volume      *corev1.PersistentVolume
	record      *replvol.Record // nil for a local target
	// free is the space on the target's disk.
	free int64
	// to is the claim's part of the request. anyNode says that neither the request nor the source decides the node of a local target.
	to      adminapi.ClaimTarget
	anyNode bool
}

var errMigrated = errors.New("an earlier migration has brought the claim to its target")

// claimProtection is the finalizer with which Kubernetes keeps a claim that pods use.
const claimProtection = "kubernetes.io/pvc-protection"

// maxPredecessors is how many migrations in a row a restore follows to find a claim's backup.
const maxPredecessors = 8

func (m Migrator) plan(ctx context.Context, to adminapi.ClaimTarget, request Request) (*plan, error) {
	namespace, name, _ := strings.Cut(to.Claim, "/")
	inUse := request.InUse || request.Restart != nil
	claim, source, err := m.readSource(ctx, namespace, name, inUse)
	if err != nil {
		return nil, err
	}
	p := &plan{to: to, sourceClass: source.Spec.StorageClassName, journal: &journal{
		Phase: moves.Copying, Source: Location{Volume: source.Name}, SourcePolicy: source.Spec.PersistentVolumeReclaimPolicy,
		KeepSource: request.KeepSource, Claim: manifestOf(claim), ClaimUID: claim.UID, Since: time.Now(),
	}}
	if p.Source.Node, err = m.sourceNode(source, to.Node); err != nil {
		return nil, err
	}
	p.Target.Node = cmp.Or(to.Node, p.Source.Node)
	class, err := m.Client.StorageV1().StorageClasses().Get(ctx, cmp.Or(to.Class, p.sourceClass), metav1.GetOptions{})
	if err != nil {
		return nil, err
	}
	// A class that was re-created with the other provisioner only shares its name with the source's.
	sameClass := class.Name == p.sourceClass && replvol.Provisions(class) == isReplicated(source)
	switch {
	case class.Name == p.sourceClass && !sameClass && to.Class == "":
		return nil, fmt.Errorf("storage class %s now provisions another kind of volume: choose the class with --class", class.Name)
	case class.Provisioner != node.Provisioner && !replvol.Provisions(class):
		return nil, fmt.Errorf("storage class %s provisions neither local nor replicated volumes", class.Name)
	case sameClass && p.Target.Node == p.Source.Node && hasArrived(claim, source, to):
		return nil, errMigrated
	case sameClass && replvol.Provisions(class):
		return nil, fmt.Errorf("the claim is already in storage class %s, whose replicas follow its pod: choose another with --class", class.Name)
	case sameClass && p.Target.Node == p.Source.Node:
		return nil, fmt.Errorf("the claim is already in storage class %s on %s: choose a target with --class or --node", class.Name, p.Source.Node)
	}
	if p.NewClaim, err = retarget(p.Claim, class, to.Size); err != nil {
		return nil, err
	}
	if _, err := m.readyNode(ctx, p.Source.Node); err != nil {
		return nil, err
	}
	target, err := m.readyNode(ctx, p.Target.Node)
	if err != nil {
		return nil, err
	}
	if !inUse {
		if err := m.ask(ctx, p.Source, filetree.OpSummarize, &p.files); err != nil {
			return nil, err
		}
	} else if !isReplicated(source) {
		_ = m.ask(ctx, p.Source, filetree.OpSummarize, &p.files) // a pod may delete a file during the walk; the migration itself checks again
	}
	if replvol.Provisions(class) {
		err = m.planReplicated(ctx, p, target)
	} else {
		p.anyNode = to.Node == "" && isReplicated(source)
		err = m.planLocal(ctx, p, class, target)
	}
	if err != nil {
		return nil, err
	}
	p.Fingerprint, p.Target.Volume, p.NewClaim.Spec.VolumeName = p.files.Fingerprint, p.volume.Name, p.volume.Name
	// Its claimRef matches no claim, so the target is Released: nothing binds it, and the policy Delete discards it.
	p.TargetPolicy, p.volume.Spec.PersistentVolumeReclaimPolicy = p.volume.Spec.PersistentVolumeReclaimPolicy, corev1.PersistentVolumeReclaimRetain
	p.volume.Finalizers = nil
	earlier := append([]string{source.Name}, localvolume.Predecessors(source)...)
	metav1.SetMetaDataAnnotation(&p.volume.ObjectMeta, localvolume.MigratedFrom, strings.Join(earlier[:min(len(earlier), maxPredecessors)], ","))
	return p, nil
}

// hasArrived reports whether a request for a claim's present class and node repeats a migration, which the cluster may have completed.
func hasArrived(claim *corev1.PersistentVolumeClaim, pv *corev1.PersistentVolume, to adminapi.ClaimTarget) bool {
	size, err := units.Size(to.Size)
	sameSize := to.Size == "" || err == nil && size.Equal(*claim.Spec.Resources.Requests.Storage())
	return to.Class+to.Node != "" && sameSize && len(localvolume.Predecessors(pv)) > 0
}

func (m Migrator) readSource(ctx context.Context, namespace, name string,
	inUse bool) (*corev1.PersistentVolumeClaim, *corev1.PersistentVolume, error) {
	claim, err := m.Client.CoreV1().PersistentVolumeClaims(namespace).Get(ctx, name, metav1.GetOptions{})
	switch {
	case err != nil:
		return nil, nil, err
	case claim.DeletionTimestamp != nil:
		return nil, nil, errors.New("the claim is being deleted")
	case claim.Status.Phase != corev1.ClaimBound:
		return nil, nil, errors.New("the claim is not bound, so it has no data to move")
	case ptr.Deref(claim.Spec.VolumeMode, "") == corev1.PersistentVolumeBlock:
		return nil, nil, errors.New("the claim has volume mode Block, and only file systems can be migrated")
	}
	if i := slices.IndexFunc(claim.Finalizers, func(f string) bool { return f != claimProtection && f != marker }); i >= 0 {
		return nil, nil, fmt.Errorf("the claim has to be re-created, which its finalizer %s prevents", claim.Finalizers[i])
	}
	if !inUse {
		if err := m.checkUnused(ctx, claim); err != nil {
			return nil, nil, fmt.Errorf("%w, or add --restart", err)
		}
	}
	source, err := m.Client.CoreV1().PersistentVolumes().Get(ctx, claim.Spec.VolumeName, metav1.GetOptions{})
	if err == nil && source.DeletionTimestamp != nil {
		err = fmt.Errorf("its volume %s is being deleted", source.Name)
	}
	return claim, source, err
}

// checkUnused counts pending pods too, because they may start. Finished pods do not count, nor do those that wait for a cordoned node.
func (m Migrator) checkUnused(ctx context.Context, claim *corev1.PersistentVolumeClaim) error {
	pods, err := m.Client.CoreV1().Pods(claim.Namespace).List(ctx, metav1.ListOptions{})
	if err != nil {
		return err
	}
	for i := range pods.Items {
		if pod := &pods.Items[i]; Uses(pod, claim.Name) && !placement.Finished(pod) && (pod.Spec.NodeName != "" || !m.isCordonedOff(ctx, claim)) {
			return errUsedBy(pod)
		}
	}
	return nil
}

// isCordonedOff reports whether a claim is known to have a local volume on a cordoned node.
func (m Migrator) isCordonedOff(ctx context.Context, claim *corev1.PersistentVolumeClaim) bool {
	pv, err := m.Client.CoreV1().PersistentVolumes().Get(ctx, claim.Spec.VolumeName, metav1.GetOptions{})
	if err != nil || !localvolume.Is(pv) {
		return false
	}
	home, err := m.Client.CoreV1().Nodes().Get(ctx, reclaim.NodeOf(pv), metav1.GetOptions{})
	return err == nil && home.Spec.Unschedulable
}

// Uses reports whether a pod has a claim of its namespace as a volume.
func Uses(pod *corev1.Pod, claim string) bool {
	return slices.ContainsFunc(pod.Spec.Volumes, func(v corev1.Volume) bool {
		return v.PersistentVolumeClaim != nil && v.PersistentVolumeClaim.ClaimName == claim || v.Ephemeral != nil && pod.Name+"-"+v.Name == claim
	})
}

func errUsedBy(pod *corev1.Pod) error {
	return fmt.Errorf("pod %s uses the claim: scale its workload to 0 or delete the pod", pod.Name)
}

func isReplicated(pv *corev1.PersistentVolume) bool {
	return pv.Spec.CSI != nil && pv.Spec.CSI.Driver == replvol.Driver
}

// sourceNode returns a node that can read a volume, the preferred one if possible.
func (m Migrator) sourceNode(pv *corev1.PersistentVolume, preferred string) (string, error) {
	if affinity := pv.Spec.NodeAffinity; localvolume.Is(pv) && affinity != nil && affinity.Required != nil {
		for _, term := range affinity.Required.NodeSelectorTerms {
			for _, e := range term.MatchExpressions {
				if e.Key == corev1.LabelHostname && len(e.Values) == 1 {
					return e.Values[0], nil
				}
			}
		}
	}
	if !isReplicated(pv) {
		return "", fmt.Errorf("volume %s was provisioned by neither the local nor the replicated storage class", pv.Name)
	}
	r := m.Volumes.Get(pv.Spec.CSI.VolumeHandle)
	if r == nil {
		return "", fmt.Errorf("replicated volume %s does not exist", pv.Spec.CSI.VolumeHandle)
	}
	holder := r.Holder(m.Alive)
	if holder == nil {
		return "", fmt.Errorf("volume %s cannot be read: %s", r.Name, r.Health(m.Alive).Message)
	}
	if slices.ContainsFunc(r.Members, func(o replvol.Member) bool { return o.Node == preferred && o.InSync && o.Usable() }) {
		return preferred, nil
	}
	return holder.Node, nil
}

func (m Migrator) readyNode(ctx context.Context, name string) (*corev1.Node, error) {
	found, err := m.reachableNode(ctx, name)
	if err == nil && guest.Is(found) {
		return nil, fmt.Errorf("node %s is a guest: volumes cannot be migrated from or to guests; use `peer volume export` and `import`", name)
	}
	return found, err
}

func (m Migrator) reachableNode(ctx context.Context, name string) (*corev1.Node, error) {
	found, err := m.Client.CoreV1().Nodes().Get(ctx, name, metav1.GetOptions{})
	if err != nil {
		return nil, err
	}
	if ready := placement.NodeCondition(found, corev1.NodeReady); ready == nil || ready.Status == corev1.ConditionUnknown {
		return nil, fmt.Errorf("node %s is unreachable", name)
	}
	return found, nil
}

// manifestOf returns what re-creates a claim with its current volume.
func manifestOf(claim *corev1.PersistentVolumeClaim) *corev1.PersistentVolumeClaim {
	manifest := &corev1.PersistentVolumeClaim{Spec: *claim.Spec.DeepCopy(), ObjectMeta: metav1.ObjectMeta{
		Namespace: claim.Namespace, Name: claim.Name, Labels: claim.Labels, Annotations: moves.UserAnnotations(claim),
		OwnerReferences: claim.OwnerReferences,
	}}
	manifest.ManagedFields = slices.DeleteFunc(slices.Clone(claim.ManagedFields), func(e metav1.ManagedFieldsEntry) bool { return !isApplied(e) })
	manifest.Spec.StorageClassName = new(volume.GetPersistentVolumeClaimClass(claim))
	return manifest
}

// isApplied reports whether an entry of managedFields is that of a server-side apply. A release knows its claims by that entry.
func isApplied(entry metav1.ManagedFieldsEntry) bool {
	return entry.Operation == metav1.ManagedFieldsOperationApply && entry.Subresource == ""
}

// retarget returns the claim for the target. Its data source stays, so that the manifest it came from still applies; a bound claim ignores it.
func retarget(claim *corev1.PersistentVolumeClaim, class *storagev1.StorageClass, size string) (*corev1.PersistentVolumeClaim, error) {
	next := claim.DeepCopy()
	next.Spec.StorageClassName, next.Spec.Selector = &class.Name, nil
	if !replvol.Provisions(class) {
		next.Spec.VolumeAttributesClassName = nil
	}
	if size != "" {
		quantity, err := units.Size(size)
		if err != nil || quantity.Sign() <= 0 {
			return nil, fmt.Errorf("--size %q is not a size such as 20Gi", size)
		}
		next.Spec.Resources.Requests[corev1.ResourceStorage] = quantity
	}
	return next, nil
}

func (m Migrator) planLocal(ctx context.Context, p *plan, class *storagev1.StorageClass, target *corev1.Node) error {
	placeholder := p.NewClaim.DeepCopy()
	placeholder.UID = uuid.NewUUID()
	name := "pvc-" + string(placeholder.UID)
	at, found, err := m.placeLocal(ctx, name, class, target)
	if err != nil {
		return err
	}
	p.Target = at
	p.free = found.Free
	p.volume, p.LocalTarget = node.LocalVolume(name, found.Path, target.Name, placeholder, class), true
	return nil
}

// placeLocal finds where a class puts a new local volume on a node. It changes nothing.
func (m Migrator) placeLocal(ctx context.Context, name string, class *storagev1.StorageClass, on *corev1.Node) (at Location, found space, err error) {
	nodePath, err := localvolume.NodePathOf(class)
	if err := errors.Join(err, controller.CheckTopology(class, on)); err != nil {
		return at, found, err
	}
	at = (Location{Node: on.Name, Volume: name})
	if nodePath != "" {
		at.Path = localvolume.PathIn(nodePath, name)
	}
	err = m.ask(ctx, at, opSpace, &found)
	return at, found, err
}

func (m Migrator) planReplicated(ctx context.Context, p *plan, target *corev1.Node) error {
	blueprint, err := controller.NewBlueprint(ctx, m.Client, p.NewClaim, target)
	if err != nil {
		return err
	}
	p.volume, p.record = blueprint.Volume, &blueprint.Record
	p.record.Blank, p.record.Released = true, true
	p.free = replvol.OfferOf(target).Room
	ref := p.volume.Spec.CSI.NodeStageSecretRef
	if ref == nil {
		return nil
	}
	secret, err := m.Client.CoreV1().Secrets(ref.Namespace).Get(ctx, ref.Name, metav1.GetOptions{})
	if err == nil {
		p.record.Seal, err = replvol.NewSeal(string(secret.Data[replvol.PassphraseKey]), []byte(rand.Text()))
	}
	if err != nil {
		return fmt.Errorf("the passphrase for the target, in Secret %s/%s: %w", ref.Namespace, ref.Name, err)
	}
	return nil
}
