package schedule

import (
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/component-helpers/storage/ephemeral"
	"k8s.io/component-helpers/storage/volume"

	"shoal/internal/rules/moves"
)

type claimKey = types.NamespacedName

// podVolumes holds a pod's persistent volume claims, classified by binding state.
type podVolumes struct {
	bound []*corev1.PersistentVolume // nil for one that does not exist
	// delayed are the claims that wait for the pod's node (WaitForFirstConsumer), smallest first.
	delayed []*corev1.PersistentVolumeClaim
	// sole holds the ReadWriteOncePod claims, and users counts the pods that use them.
	sole  map[string]bool
	users int64
	zones []volumeZone
	// attached are the volumes to attach: unique name → CSI driver.
	attached map[string]string
	// usedOn lists, for each single-node volume that other pods use, the nodes of these pods.
	usedOn [][]string
	// createdOn maps the replicated volumes that were provisioned for this pod to the node that was selected for them.
	createdOn map[string]string
}

// volumeZone restricts a volume to the nodes whose label has one of the values.
type volumeZone struct {
	key    string
	values []string
}

// claimName returns the claim that a volume uses, or "". A generic ephemeral volume has its own claim, named after the pod and the volume.
func claimName(pod *corev1.Pod, v *corev1.Volume) string {
	switch {
	case v.PersistentVolumeClaim != nil:
		return v.PersistentVolumeClaim.ClaimName
	case v.Ephemeral != nil:
		return ephemeral.VolumeClaimName(pod, v)
	default:
		return ""
	}
}

// checkClaims fills c.volumes. It returns why the pod currently fits no node, or "".
func (c *class) checkClaims() (refusal string) {
	pod, view := c.pod.Object, c.batch.view
	if !usesClaims(pod) {
		return ""
	}
	v := &podVolumes{sole: map[string]bool{}, attached: map[string]string{}, createdOn: map[string]string{}}
	claims := make([]*corev1.PersistentVolumeClaim, len(pod.Spec.Volumes))
	for i := range pod.Spec.Volumes {
		if source := &pod.Spec.Volumes[i]; source.PersistentVolumeClaim != nil || source.Ephemeral != nil {
			name := claimName(pod, source)
			claim, ok := view.Claims.Get(pod.Namespace, name)
			if !ok && source.PersistentVolumeClaim != nil {
				return fmt.Sprintf("persistentvolumeclaim %q not found", name)
			}
			claims[i] = claim
		}
	}
	for i, claim := range claims {
		source := &pod.Spec.Volumes[i]
		name := claimName(pod, source)
		if name == "" {
			continue
		}
		if refusal := unusable(pod, source, name, claim); refusal != "" {
			return refusal
		}
		if source.PersistentVolumeClaim != nil && slices.Contains(claim.Spec.AccessModes, corev1.ReadWriteOncePod) && !v.sole[name] {
			v.sole[name] = true
			if c.batch.claimUsers(claimKey{Namespace: pod.Namespace, Name: name}) > 0 {
				v.users++
			}
		}
	}
	for i, claim := range claims {
		if claim != nil && !slices.Contains(claims[:i], claim) { // several volumes may name one claim
			if refusal := v.sort(c.batch, pod, claim); refusal != "" {
				return refusal
			}
		}
	}
	if refusal := v.findZones(view, pod, claims); refusal != "" {
		c.awaits = true // a new volume is in another shard than its claim, and may reach the view later
		return refusal
	}
	slices.SortStableFunc(v.delayed, func(a, b *corev1.PersistentVolumeClaim) int {
		x, y := a.Spec.Resources.Requests[corev1.ResourceStorage], b.Spec.Resources.Requests[corev1.ResourceStorage]
		return x.Cmp(y)
	})
	c.batch.eachAttached(pod, func(name, driver string) { v.attached[name] = driver })
	c.volumes = v
	return ""
}

func usesClaims(pod *corev1.Pod) bool {
	return slices.ContainsFunc(pod.Spec.Volumes, func(v corev1.Volume) bool { return v.PersistentVolumeClaim != nil || v.Ephemeral != nil })
}

// unusable returns why a claim itself cannot be used, or "".
func unusable(pod *corev1.Pod, source *corev1.Volume, name string, claim *corev1.PersistentVolumeClaim) string {
	switch {
	case claim == nil:
		return fmt.Sprintf("waiting for ephemeral volume controller to create the persistentvolumeclaim %q", name)
	case claim.Status.Phase == corev1.ClaimLost:
		return fmt.Sprintf("persistentvolumeclaim %q bound to non-existent persistentvolume %q", name, claim.Spec.VolumeName)
	case moves.IsHeld(claim):
		return fmt.Sprintf("persistentvolumeclaim %q is being migrated", name)
	case claim.DeletionTimestamp != nil:
		return fmt.Sprintf("persistentvolumeclaim %q is being deleted", name)
	case source.Ephemeral != nil:
		if err := ephemeral.VolumeIsForPod(pod, claim); err != nil {
			return err.Error()
		}
	}
	return ""
}

// sort classifies a claim as bound or delayed. An unbound claim with immediate binding makes the pod unschedulable on all nodes.
func (v *podVolumes) sort(b *batch, pod *corev1.Pod, claim *corev1.PersistentVolumeClaim) (refusal string) {
	if claim.Spec.VolumeName != "" && metav1.HasAnnotation(claim.ObjectMeta, volume.AnnBindCompleted) {
		pv, _ := b.view.Volumes.Get("", claim.Spec.VolumeName)
		v.bound = append(v.bound, pv)
		if b.attachesOnce(pv) {
			if nodes := b.nodesUsing(pod, claim.Name); len(nodes) > 0 {
				v.usedOn = append(v.usedOn, nodes)
			}
		}
		if isReplicated(pv) && !pod.CreationTimestamp.IsZero() && !pv.CreationTimestamp.Before(&pod.CreationTimestamp) {
			v.createdOn[pv.Name] = claim.Annotations[volume.AnnSelectedNode]
		}
		return ""
	}
	name := volume.GetPersistentVolumeClaimClass(claim)
	class, ok := b.view.StorageClasses.Get("", name)
	switch {
	case name == "" || !ok || claim.Spec.VolumeName != "":
		return "pod has unbound immediate PersistentVolumeClaims"
	case class.VolumeBindingMode == nil:
		return fmt.Sprintf("VolumeBindingMode not set for StorageClass %q", name)
	case *class.VolumeBindingMode != storagev1.VolumeBindingWaitForFirstConsumer:
		return "pod has unbound immediate PersistentVolumeClaims"
	}
	v.delayed = append(v.delayed, claim)
	return ""
}

// claimUsers returns how many placed pods use the named claim, including those of this batch.
func (b *batch) claimUsers(key claimKey) int {
	users := b.view.ClaimUsers(key.Namespace, key.Name)
	for _, s := range b.log {
		if s.pod == nil || s.pod.Object.Namespace != key.Namespace {
			continue
		}
		for i := range s.pod.Object.Spec.Volumes {
			if claim := s.pod.Object.Spec.Volumes[i].PersistentVolumeClaim; claim != nil && claim.ClaimName == key.Name {
				users += int(s.by)
			}
		}
	}
	return users
}

// soleUses counts a pod's uses of the claims in v.sole.
func (v *podVolumes) soleUses(pod *corev1.Pod) (uses int64) {
	for i := range pod.Spec.Volumes {
		if claim := pod.Spec.Volumes[i].PersistentVolumeClaim; claim != nil && v.sole[claim.ClaimName] {
			uses++
		}
	}
	return uses
}

// claimBook records the batch's decisions about claims: the volume that each claim gets, or the node on which one is to be provisioned.
type claimBook struct {
	promised map[string]claimKey // volume → claim
	volumeOf map[claimKey]string
	nodeOf   map[claimKey]string
	byClass  map[string][]*corev1.PersistentVolume // volumes by storage class, sorted by name
	spaces   map[string][]*storagev1.CSIStorageCapacity
	attached map[string]map[string]string // by node: volumes that VolumeAttachments name
	// provisioning is, by node, the size in bytes of the replicated volumes that are still to be created there.
	provisioning map[string]int64
	collected    bool
}

func (b *batch) collectClaims() {
	k, v := &b.claims, b.view
	if k.collected {
		return
	}
	*k = claimBook{
		promised: map[string]claimKey{}, volumeOf: map[claimKey]string{}, nodeOf: map[claimKey]string{},
		byClass: map[string][]*corev1.PersistentVolume{}, spaces: map[string][]*storagev1.CSIStorageCapacity{},
		attached: map[string]map[string]string{}, provisioning: map[string]int64{}, collected: true,
	}
	for _, claim := range v.Claims.All() {
		if node := claim.Annotations[volume.AnnSelectedNode]; node != "" && claim.Spec.VolumeName == "" && claim.DeletionTimestamp == nil {
			k.provisioning[node] += b.replicaSize(claim)
		}
	}
	for _, pv := range v.Volumes.All() {
		class := volume.GetPersistentVolumeClass(pv)
		k.byClass[class] = append(k.byClass[class], pv)
	}
	for _, space := range v.CSICapacities.All() {
		k.spaces[space.StorageClassName] = append(k.spaces[space.StorageClassName], space)
	}
	for _, a := range v.Attachments.All() {
		if a.Spec.Attacher == "" || a.Spec.Source.PersistentVolumeName == nil {
			continue
		}
		if pv, ok := v.Volumes.Get("", *a.Spec.Source.PersistentVolumeName); ok && pv.Spec.CSI != nil {
			if k.attached[a.Spec.NodeName] == nil {
				k.attached[a.Spec.NodeName] = map[string]string{}
			}
			k.attached[a.Spec.NodeName][uniqueName(a.Spec.Attacher, pv.Spec.CSI.VolumeHandle)] = a.Spec.Attacher
		}
	}
}
