package schedule

import (
	"time"

	corev1 "k8s.io/api/core/v1"

	"shoal/internal/rules/nodehealth"
	"shoal/placement"
)

// Successors decides where successors would go if some pods of the view were deleted first, so that those pods' anti-affinity, topology spread and
// ReadWriteOncePod claims do not count. It returns one decision for each successor, in queue order. The view is not changed.
func Successors(v *placement.View, deleted, successors []*corev1.Pod, now time.Time) []Decision {
	queue := waiting(v, successors)
	b := newBatch(v, queue, now)
	for _, object := range deleted {
		pod, known := v.Pod(object.Namespace, object.Name)
		if node, exists := v.Node(object.Spec.NodeName); known && exists && node.Slot() >= 0 {
			b.labelsMatter = b.labelsMatter || pod.Affinity != nil
			b.lift(pod, node.Slot())
			if nodehealth.StateOf(node.Object) != "" { // that node detaches the pod's volumes, or is fenced
				b.detaching = append(b.detaching, pod.Object)
			}
		}
	}
	decisions := make([]Decision, len(queue))
	for i, pod := range queue {
		decisions[i] = b.decide(pod)
	}
	return decisions
}
