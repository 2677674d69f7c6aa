package placement

import (
	corev1 "k8s.io/api/core/v1"
	schedulingv1beta1 "k8s.io/api/scheduling/v1beta1"
	"k8s.io/apimachinery/pkg/api/meta"
	"k8s.io/apimachinery/pkg/types"
)

// GroupOf names the pod group of a pod, if it has one. The group need not exist.
func GroupOf(pod *corev1.Pod) (types.NamespacedName, bool) {
	if group := pod.Spec.SchedulingGroup; group != nil && group.PodGroupName != nil {
		return types.NamespacedName{Namespace: pod.Namespace, Name: *group.PodGroupName}, true
	}
	return types.NamespacedName{}, false
}

// Members lists, by name, the pods that name a group and are not finished.
func (v *View) Members(group types.NamespacedName) []*Pod { return sortedPods(v.members[group]) }

// Waits reports whether a pod of the view is among Pending.
func (v *View) Waits(p *Pod) bool { return v.pending[p.Key()] == p }

// MinCount is how many pods of a group must have nodes if any has. Of a group that is no gang it is 1.
func MinCount(group *schedulingv1beta1.PodGroup) int {
	if gang := group.Spec.SchedulingPolicy.Gang; gang != nil {
		return max(int(gang.MinCount), 1)
	}
	return 1
}

// Seated counts the pods that have a node and stay there. Those that terminate do not count: their successors would start one by one.
func Seated(members []*Pod) (n int) {
	for _, p := range members {
		if p.Object.Spec.NodeName != "" && Active(p.Object) {
			n++
		}
	}
	return n
}

// Preempted reports whether a group whose pods go together has lost one to a more important pod, and the others are to follow.
func Preempted(group *schedulingv1beta1.PodGroup) bool {
	c := meta.FindStatusCondition(group.Status.Conditions, schedulingv1beta1.DisruptionTarget)
	return c != nil && c.Status == "True" && c.Reason == schedulingv1beta1.PodGroupReasonPreemptionByScheduler
}
