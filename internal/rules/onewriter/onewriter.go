// Package onewriter says which pods must have exited before their successors start. It is pure and portable.
//
// Package writers lists the storage that a pod writes to. A local or replicated volume keeps two writers apart, and shared storage
// does not. So evacuations, the rebalancer, the shard leader and `peer restart` ask here before they replace a pod. They do the same for the
// only replica of a Compose service that listens on no port: an overlap gains it nothing, and its work would be done twice.
package onewriter

import (
	"slices"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/utils/ptr"

	"shoal/internal/rules/composepod"
	"shoal/internal/writers"
)

// Concurrent is "true" on a Deployment whose only replica may write beside its successor.
const Concurrent = "shoal.io/concurrent-writers"

// defaultStep is the API's default of maxSurge and maxUnavailable.
const defaultStep = "25%"

// Applies reports whether the pod of a ReplicaSet must be the only writer of its persistent mounts: it has no other replica, and its Deployment has
// not asked for a second pod. owner is nil for a set without a Deployment.
func Applies(set *appsv1.ReplicaSet, owner *appsv1.Deployment) bool {
	if owner == nil {
		return ptr.Deref(set.Spec.Replicas, 1) <= 1 && len(writers.Of(&set.Spec.Template.Spec)) > 0
	}
	return len(Written(owner, &set.Spec.Template.Spec)) > 0
}

// Written returns the storage of which a pod of a Deployment must be the only writer. If there is any, the pod is re-created instead of rolled.
func Written(d *appsv1.Deployment, pod *corev1.PodSpec) []writers.Target {
	if ptr.Deref(d.Spec.Replicas, 1) > 1 || allowsSecondWriter(d) {
		return nil
	}
	return writers.Of(pod)
}

// OverlapsOnlyIfListening reports whether the pods of a Deployment, which may be nil, stop before their successors start if they [AreWorkers].
func OverlapsOnlyIfListening(d *appsv1.Deployment) bool {
	return d != nil && d.Annotations[composepod.OverlapAnnotation] == composepod.IfListening && ptr.Deref(d.Spec.Replicas, 1) <= 1 &&
		!allowsSecondWriter(d)
}

// AreWorkers reports whether there are pods, and none of them has listened on a port.
func AreWorkers(pods []*corev1.Pod) bool {
	return len(pods) > 0 && !slices.ContainsFunc(pods, composepod.MayListen)
}

// MustStopFirst reports whether a pod of a set must have exited before its successor starts, as the only writer or as the only worker.
func MustStopFirst(pod *corev1.Pod, set *appsv1.ReplicaSet, owner *appsv1.Deployment) bool {
	return Applies(set, owner) || OverlapsOnlyIfListening(owner) && !composepod.MayListen(pod)
}

// allowsSecondWriter does not treat the API's default strategy as consent, nor the strategy of a Compose service: the conversion
// chooses that, and a deployed service on shared storage may have a rolling update that nobody asked for.
func allowsSecondWriter(d *appsv1.Deployment) bool {
	rolling := d.Spec.Strategy.RollingUpdate
	switch {
	case d.Annotations[Concurrent] == "true":
		return true
	case rolling == nil || d.Labels[composepod.ProjectLabel] != "":
		return false
	}
	surge := rolling.MaxSurge.String()
	isDefault := surge == defaultStep && rolling.MaxUnavailable.String() == defaultStep
	return !isDefault && surge != "0" && surge != "0%"
}

// Shared returns the storage of a pod that a pod on another node could write to at the same time: NFS exports, and the claims for which
// isShared reports true.
func Shared(pod *corev1.PodSpec, isShared func(claim string) bool) []writers.Target {
	return slices.DeleteFunc(writers.Of(pod), func(t writers.Target) bool { return t.Server == "" && (t.Claim == "" || !isShared(t.Claim)) })
}
