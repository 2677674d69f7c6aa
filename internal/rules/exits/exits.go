// Package exits says which pods have exited for good, and must not get a successor that runs. It is pure and portable.
//
// The node gives such a pod the [Condition]. The pod then stays as long as it can. When the cluster has to take it from its node, the shard leader
// replaces it with a tombstone in one transaction: a pod that keeps the exit in its status, and is never scheduled. To all else, a tombstone is a
// replica that has exited. So a user who deletes either pod runs the replica again.
package exits

import (
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"shoal/internal/rules/annotations"
)

// Condition is on a pod none of whose containers will be started again, because of annotations.OnExit.
const Condition = annotations.ExitedCondition

// The reasons of the [Condition].
const (
	// ReasonExited means that the containers have exited on their own.
	ReasonExited = "Exited"
	// ReasonInterrupted means that a pod that [RunsOnce] was stopped or lost. Its exit code says nothing about its work.
	ReasonInterrupted = "Interrupted"
)

// RunsOnce reports whether a pod has annotations.OnCrash, as for `restart: "no"`. Once it has started, every end is final.
func RunsOnce(pod metav1.Object) bool {
	all := pod.GetAnnotations()
	return all[annotations.OnCrash] == annotations.ExitStops && all[annotations.OnExit] != ""
}

// Reason returns that of a status's [Condition], or "" if the exit is not final.
func Reason(status *corev1.PodStatus) string {
	for _, c := range status.Conditions {
		if c.Type == Condition && c.Status == corev1.ConditionTrue {
			return c.Reason
		}
	}
	// For 0.7: its nodes set no condition. Only a container that has completed for good is both terminated and ready.
	other := func(c corev1.ContainerStatus) bool { return c.State.Terminated == nil || !c.Ready }
	if len(status.ContainerStatuses) > 0 && !slices.ContainsFunc(status.ContainerStatuses, other) {
		return ReasonExited
	}
	return ""
}

// IsFinal reports whether a pod has exited for good.
func IsFinal(pod *corev1.Pod) bool {
	return pod.Annotations[annotations.OnExit] != "" && Reason(&pod.Status) != ""
}

// WasInterrupted reports whether a pod's final exit is not its own.
func WasInterrupted(pod *corev1.Pod) bool {
	return IsFinal(pod) && Reason(&pod.Status) == ReasonInterrupted
}

// Protected reports whether a successor could repeat a pod's work, and a tombstone takes the pod's place instead. That does not hold for a pod
// that a user or a rollout has deleted. The cluster marks its own deletions with the condition DisruptionTarget.
func Protected(pod *corev1.Pod) bool {
	if pod.Spec.NodeName == "" || !IsFinal(pod) && !RunsOnce(pod) {
		return false
	}
	owner := metav1.GetControllerOfNoCopy(pod)
	if owner == nil || owner.APIVersion != "apps/v1" || owner.Kind != "ReplicaSet" && owner.Kind != "DaemonSet" {
		return false
	}
	return pod.DeletionTimestamp == nil || slices.ContainsFunc(pod.Status.Conditions, func(c corev1.PodCondition) bool {
		return c.Type == corev1.DisruptionTarget && c.Status == corev1.ConditionTrue
	})
}

// NeedsTombstone reports whether a pod must not be removed before its tombstone exists.
func NeedsTombstone(pod *corev1.Pod) bool { return IsFinal(pod) && Protected(pod) }
