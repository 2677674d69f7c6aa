package repair

import (
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"

	"shoal/internal/rules/composepod"
	"shoal/internal/rules/cronjobs"
	"shoal/internal/rules/exits"
	"shoal/placement"
)

// mayRepeatWork reports whether a pod should stay on an unavailable node by default. It may finish there, and nothing would run in its place, or
// a second attempt of a Compose Job would run beside it.
func mayRepeatWork(v *placement.View, pod *corev1.Pod) bool {
	if exits.RunsOnce(pod) {
		return exits.Protected(pod) && !exits.IsFinal(pod)
	}
	owner := metav1.GetControllerOfNoCopy(pod)
	if owner == nil || owner.Kind != placement.KindJob || pod.Labels[composepod.ServiceLabel] == "" {
		return false
	}
	job, known := v.Jobs.Get(pod.Namespace, owner.Name)
	return known && !cronjobs.IsRun(job) && ptr.Deref(job.Spec.BackoffLimit, 1) > 0
}

// leavesToWorkload reports whether a pod must not be removed here, because its workload replaces it with a tombstone.
func (e *evictor) leavesToWorkload(pod *corev1.Pod) bool {
	if !exits.Protected(pod) || placement.Finished(pod) && !exits.IsFinal(pod) {
		return false
	}
	ref := metav1.GetControllerOfNoCopy(pod)
	var owner metav1.Object
	exists := false
	if ref.Kind == placement.KindDaemonSet {
		owner, exists = e.view.DaemonSets.Get(pod.Namespace, ref.Name)
	} else {
		owner, exists = e.view.ReplicaSets.Get(pod.Namespace, ref.Name)
	}
	return exists && owner.GetUID() == ref.UID && owner.GetDeletionTimestamp() == nil
}

// interrupt ends a pod that runs once, in place of its node. Whatever its status says, the pod may have started, and even finished.
func (e *evictor) interrupt(pod *corev1.Pod, disruption *corev1.PodCondition, events []placement.Event) {
	if exits.IsFinal(pod) {
		return
	}
	want := pod.DeepCopy()
	want.Status.Phase = corev1.PodFailed
	want.Status.Conditions = slices.DeleteFunc(want.Status.Conditions, func(c corev1.PodCondition) bool { return c.Type == disruption.Type })
	want.Status.Conditions = append(want.Status.Conditions, *disruption, corev1.PodCondition{
		Type: exits.Condition, Status: corev1.ConditionTrue, Reason: exits.ReasonInterrupted, LastTransitionTime: metav1.NewTime(e.now),
	})
	e.Add(placement.Updating(placement.UpdateStatus, pod, want, events...))
}
