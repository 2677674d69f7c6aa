// Package onewriter says which pods must have exited before their successors start. It is pure and portable.
//
// Package writers lists the storage that a pod writes to. A local or replicated volume keeps two writers apart, and shared storage
// does not. So evacuations, the rebalancer, the shard leader and `peer restart` ask here before they replace a pod.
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
	replicas := set.Spec.Replicas
	if owner != nil {
		replicas = owner.Spec.Replicas
	}
	if ptr.Deref(replicas, 1) > 1 || owner != nil && allowsSecondWriter(owner) {
		return false
	}
	return len(writers.Of(&set.Spec.Template.Spec)) > 0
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
