package repair

import (
	"bytes"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"shoal/internal/rules/deadlines"
	"shoal/internal/rules/fencing"
	"shoal/placement"
)

// TemplateOf returns the template from which a pod's controller creates pods, or nil if the view has no such controller.
func TemplateOf(v *placement.View, pod *corev1.Pod) *corev1.PodTemplateSpec {
	owner := metav1.GetControllerOfNoCopy(pod)
	if owner == nil {
		return nil
	}
	switch owner.Kind {
	case placement.KindReplicaSet:
		if set, ok := v.ReplicaSets.Get(pod.Namespace, owner.Name); ok {
			return &set.Spec.Template
		}
	case placement.KindReplicationController:
		if controller, ok := v.Replication.Get(pod.Namespace, owner.Name); ok {
			return controller.Spec.Template
		}
	case placement.KindStatefulSet:
		if set, ok := v.StatefulSets.Get(pod.Namespace, owner.Name); ok {
			return &set.Spec.Template
		}
	case placement.KindJob:
		if job, ok := v.Jobs.Get(pod.Namespace, owner.Name); ok {
			return &job.Spec.Template
		}
	}
	return nil
}

// withDefaultToleration returns a pod's tolerations, with the time of those that admission added set to d.
//
// The leader decides the default at eviction time, so that it also applies to existing pods, whatever time admission gave them. The setting
// evict-after may change.
func withDefaultToleration(v *placement.View, pod *corev1.Pod, d time.Duration) []corev1.Toleration {
	tolerations := slices.Clone(pod.Spec.Tolerations)
	for i := range tolerations {
		if t := &tolerations[i]; looksDefault(pod, t) && !userWrote(v, pod, t.Key) {
			t.TolerationSeconds = new(int64(d / time.Second))
		}
	}
	return tolerations
}

// looksDefault reports whether admission could have added a toleration to the pod.
func looksDefault(pod *corev1.Pod, t *corev1.Toleration) bool {
	if t.Key != corev1.TaintNodeUnreachable && t.Key != corev1.TaintNodeNotReady ||
		t.Operator != corev1.TolerationOpExists || t.Effect != corev1.TaintEffectNoExecute || t.TolerationSeconds == nil {
		return false
	}
	seconds := *t.TolerationSeconds
	return seconds == int64(deadlines.Toleration/time.Second) || seconds == int64(deadlines.LongToleration/time.Second) && !fencing.IsReplica(pod)
}

// userWrote reports whether a pod's toleration of a taint may be the user's. The controller's template tells. Without one, managed fields tell
// whether a client sent any toleration: they do not record what admission adds, nor single items of this list.
func userWrote(v *placement.View, pod *corev1.Pod, taint string) bool {
	if template := TemplateOf(v, pod); template != nil {
		return slices.ContainsFunc(template.Spec.Tolerations, func(t corev1.Toleration) bool {
			return (t.Key == taint || t.Key == "") && (t.Effect == corev1.TaintEffectNoExecute || t.Effect == "")
		})
	}
	return slices.ContainsFunc(pod.ManagedFields, func(entry metav1.ManagedFieldsEntry) bool {
		return entry.FieldsV1 != nil && bytes.Contains(entry.FieldsV1.GetRawBytes(), []byte(`"f:tolerations"`))
	})
}
