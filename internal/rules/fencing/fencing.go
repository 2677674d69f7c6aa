// Package fencing classifies pods by what prevents two instances from running at once when their node is unreachable.
//
// The node and the shard leader apply the same rule, and its two halves must match: the leader replaces a singleton pod without the node's
// confirmation only if the node freezes or stops the pod ([Fenced]) or a volume lease freezes it ([Leased]). docs/fencing.md has the table.
package fencing

import (
	"slices"

	"github.com/go-logr/logr"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"shoal/internal/rules/deadlines"
	"shoal/internal/rules/exits"
)

// Policy says what happens to a pod on an unreachable node. The values are stored in pod checkpoints.
type Policy string

// The policies.
const (
	// Unknown means that the pod's claims have not been read yet.
	Unknown Policy = ""
	// Stateless pods may run twice. They keep running and are replaced.
	Stateless Policy = "Stateless"
	// Fenced pods are frozen or stopped by their node (see [Freezable]), and replaced after the fencing deadline.
	Fenced Policy = "Fenced"
	// Leased pods run while their replicated volumes hold a lease. A replacement gets the volumes only after the lease has expired.
	Leased Policy = "Leased"
	// Pinned pods have a volume that exists on one node only. They keep running and are not replaced.
	Pinned Policy = "Pinned"
	// Tolerated pods tolerate the unreachable taint without a time limit. They keep running and are not replaced.
	Tolerated Policy = "Tolerated"
)

// OnlyWriter is "true" on a pod that is the only writer of shared storage, which makes it [Fenced]. That depends on the pod's workload, which a
// node does not know. So the shard leader sets and removes the annotation.
const OnlyWriter = "shoal.io/only-writer"

// IsOnlyWriter reports whether a pod has the annotation [OnlyWriter], and storage to which it can apply.
func IsOnlyWriter(pod *corev1.Pod) bool {
	return pod.Annotations[OnlyWriter] == "true" && MayBeSingleton(pod)
}

// SetOnlyWriter sets or removes the annotation [OnlyWriter].
func SetOnlyWriter(pod *corev1.Pod, is bool) {
	if is {
		metav1.SetMetaDataAnnotation(&pod.ObjectMeta, OnlyWriter, "true")
	} else {
		delete(pod.Annotations, OnlyWriter)
	}
}

// MayBeSingleton reports whether a pod belongs to a StatefulSet, has a claim, or may write to an NFS share. All other pods are [Stateless].
func MayBeSingleton(pod *corev1.Pod) bool {
	return needsClassifying(pod) || slices.ContainsFunc(pod.Spec.Volumes, func(v corev1.Volume) bool { return v.NFS != nil && !v.NFS.ReadOnly })
}

// needsClassifying reports whether [Classify] can return another policy than [Stateless].
func needsClassifying(pod *corev1.Pod) bool {
	return inStatefulSet(pod) || slices.ContainsFunc(pod.Spec.Volumes, func(v corev1.Volume) bool { return v.PersistentVolumeClaim != nil })
}

// IsReplica reports whether a pod's controller replaces it without loss as soon as it is deleted. Only such a pod gains from an early eviction: a
// Job would lose its work and one retry, a bare pod or one that runs once would be gone, and what other controllers do is unknown.
func IsReplica(pod metav1.Object) bool {
	owner := metav1.GetControllerOfNoCopy(pod)
	return owner != nil && (owner.Kind == "ReplicaSet" || owner.Kind == "StatefulSet" || owner.Kind == "ReplicationController") &&
		!exits.RunsOnce(pod)
}

func inStatefulSet(pod *corev1.Pod) bool {
	owner := metav1.GetControllerOfNoCopy(pod)
	return owner != nil && owner.Kind == "StatefulSet"
}

// Lookup returns a claim in the pod's namespace and its volume. Either is nil if it does not exist.
type Lookup func(claim string) (*corev1.PersistentVolumeClaim, *corev1.PersistentVolume)

// Classify returns the policy that follows from a pod's owner and claims, which never change. Pass the result through [Policy.For].
// leaseDriver is the CSI driver whose volumes freeze their pods on the pod's node, or "" if the node cannot freeze pods.
//
// Generic ephemeral volumes do not count: a replacement gets new ones.
func Classify(pod *corev1.Pod, lookup Lookup, leaseDriver string) Policy {
	var exclusive, pinned, leased, unleased bool
	for i := range pod.Spec.Volumes {
		v := &pod.Spec.Volumes[i]
		if v.PersistentVolumeClaim == nil {
			continue
		}
		claim, volume := lookup(v.PersistentVolumeClaim.ClaimName)
		pinned = pinned || volume != nil && onOneNode(volume)
		if claim != nil && !IsForOneNode(claim) {
			continue
		}
		exclusive = true
		if volume == nil || volume.Spec.CSI == nil || leaseDriver == "" || volume.Spec.CSI.Driver != leaseDriver {
			unleased = true
		} else if mounts(pod, v.Name) { // a volume that no container uses is never attached, so it has no lease
			leased = true
		}
	}
	switch {
	case !exclusive && !inStatefulSet(pod):
		return Stateless
	case pinned:
		return Pinned
	case leased && !unleased:
		return Leased
	default:
		return Fenced
	}
}

// For applies a pod's current tolerations and [OnlyWriter] to its classification. It never returns [Unknown]: a pod that may be a singleton is
// [Fenced] until it is classified.
func (p Policy) For(pod *corev1.Pod) Policy {
	switch {
	case p == Unknown && needsClassifying(pod):
		return Fenced
	case p == Unknown:
		return Stateless.For(pod)
	case p == Stateless && IsOnlyWriter(pod):
		return Fenced.For(pod)
	case p == Fenced && toleratesUnreachable(pod, forever):
		return Tolerated
	default:
		return p
	}
}

// Stays reports whether the pod may still run on its unreachable node with nothing to stop it, so that it must not be replaced.
func (p Policy) Stays() bool { return p == Pinned || p == Tolerated }

// IsForOneNode reports whether a claim has an access mode that allows only one node.
func IsForOneNode(claim *corev1.PersistentVolumeClaim) bool {
	return slices.Contains(claim.Spec.AccessModes, corev1.ReadWriteOnce) || slices.Contains(claim.Spec.AccessModes, corev1.ReadWriteOncePod)
}

// onOneNode reports whether a volume's node affinity names exactly one node.
func onOneNode(volume *corev1.PersistentVolume) bool {
	affinity := volume.Spec.NodeAffinity
	if affinity == nil || affinity.Required == nil || len(affinity.Required.NodeSelectorTerms) != 1 {
		return false
	}
	return slices.ContainsFunc(affinity.Required.NodeSelectorTerms[0].MatchExpressions, func(r corev1.NodeSelectorRequirement) bool {
		return r.Key == corev1.LabelHostname && r.Operator == corev1.NodeSelectorOpIn && len(r.Values) == 1
	})
}

func mounts(pod *corev1.Pod, volume string) bool {
	return slices.ContainsFunc(slices.Concat(pod.Spec.InitContainers, pod.Spec.Containers), func(c corev1.Container) bool {
		return slices.ContainsFunc(c.VolumeMounts, func(m corev1.VolumeMount) bool { return m.Name == volume }) ||
			slices.ContainsFunc(c.VolumeDevices, func(d corev1.VolumeDevice) bool { return d.Name == volume })
	})
}

// forever is a time that only a toleration without a limit reaches.
const forever = -1

// toleratesUnreachable reports whether the unreachable taint leaves a pod alone for at least so many seconds. Of several matching tolerations the
// shortest applies.
func toleratesUnreachable(pod *corev1.Pod, seconds int64) (tolerates bool) {
	taint := corev1.Taint{Key: corev1.TaintNodeUnreachable, Effect: corev1.TaintEffectNoExecute}
	for i := range pod.Spec.Tolerations {
		if t := &pod.Spec.Tolerations[i]; t.ToleratesTaint(logr.Discard(), &taint, false) {
			if t.TolerationSeconds != nil && (seconds == forever || *t.TolerationSeconds < seconds) {
				return false
			}
			tolerates = true
		}
	}
	return tolerates
}

// Freezable reports whether a [Fenced] pod can be frozen instead of stopped. A frozen process keeps its locks and unwritten pages on external
// storage, which its replacement needs. So all its volumes must be on its node, or no replacement may come for as long as a freeze lasts, as for a
// Job. A claim that lookup does not find counts as external.
func Freezable(pod *corev1.Pod, lookup Lookup) bool {
	if !IsReplica(pod) && toleratesUnreachable(pod, int64(deadlines.FreezeLimit.Seconds())) {
		return true
	}
	onNode := func(claim string) bool {
		_, volume := lookup(claim)
		return volume != nil && (volume.Spec.Local != nil || volume.Spec.HostPath != nil)
	}
	return !slices.ContainsFunc(pod.Spec.Volumes, func(v corev1.Volume) bool {
		switch {
		case v.PersistentVolumeClaim != nil:
			return !onNode(v.PersistentVolumeClaim.ClaimName)
		case v.Ephemeral != nil:
			return !onNode(pod.Name + "-" + v.Name)
		}
		return v.EmptyDir == nil && v.HostPath == nil && v.ConfigMap == nil && v.Secret == nil && v.DownwardAPI == nil && v.Projected == nil &&
			v.Image == nil
	})
}
