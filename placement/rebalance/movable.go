package rebalance

import (
	"slices"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/types"
	corev1helpers "k8s.io/component-helpers/scheduling/corev1"

	"shoal/internal/rules/exits"
	"shoal/internal/rules/hostdata"
	"shoal/internal/rules/onewriter"
	"shoal/placement"
	planner "shoal/placement/workload"
)

// critical is the priority of the class system-cluster-critical.
const critical = 2_000_000_000

// movable reports whether a pod of a settled workload may be evicted for a better node.
func (s *search) movable(w workload, p *placement.Pod) bool {
	pod, template := p.Object, &w.template.Spec
	node, known := s.view.Node(pod.Spec.NodeName)
	switch {
	case !known || node.Lost() || node.Ready() != corev1.ConditionTrue || !placement.Active(pod): // package repair handles these
		return false
	case pod.Annotations[hostdata.SafeToEvict] == "false" || corev1helpers.PodPriority(pod) >= critical:
		return false
	case exits.Protected(pod): // it would get no successor
		return false
	case template.NodeName != "" || s.gated(w, pod) || placement.OtherScheduler(pod) != "" || pod.Spec.SchedulingGroup != nil:
		return false // this scheduler would not place the successor immediately
	}
	return !s.tied(w, p) && !s.leanedOn(w, pod) && !slices.ContainsFunc(budgetsOf(s.view, pod), func(b *policyv1.PodDisruptionBudget) bool {
		return b.Status.DisruptionsAllowed <= 0 || b.Status.ObservedGeneration < b.Generation
	})
}

// gated reports whether the successor of a pod would wait at a scheduling gate.
func (s *search) gated(w workload, pod *corev1.Pod) bool {
	return slices.ContainsFunc(w.template.Spec.SchedulingGates, func(gate corev1.PodSchedulingGate) bool {
		return !placement.IsAfterGate(gate) || !planner.PassesGate(s.view, pod)
	})
}

func budgetsOf(v *placement.View, pod *corev1.Pod) []*policyv1.PodDisruptionBudget {
	return slices.DeleteFunc(v.Budgets.In(pod.Namespace), func(b *policyv1.PodDisruptionBudget) bool { return !placement.Protects(b, pod.Labels) })
}

// tied reports whether a pod depends on its node's address, devices or data.
func (s *search) tied(w workload, p *placement.Pod) bool {
	pod := p.Object
	if pod.Spec.HostNetwork || len(p.Ports) > 0 || len(pod.Spec.ResourceClaims) > 0 || pod.Status.ExtendedResourceClaimStatus != nil {
		return true
	}
	if set, isSet := w.Object.(*appsv1.ReplicaSet); isSet && onewriter.MustStopFirst(pod, set, s.view.DeploymentOf(set)) {
		return true
	}
	return slices.ContainsFunc(pod.Spec.Volumes, func(v corev1.Volume) bool {
		if v.PersistentVolumeClaim != nil {
			return !s.travels(w, pod.Namespace, v.PersistentVolumeClaim.ClaimName)
		}
		return v.HostPath != nil || v.Ephemeral != nil || v.EmptyDir != nil && pod.Annotations[hostdata.SafeToEvict] != "true"
	})
}

// travels reports whether a successor on another node can use a claim. Only a StatefulSet's successor waits until the old pod has released it.
func (s *search) travels(w workload, namespace, name string) bool {
	claim, known := s.view.Claims.Get(namespace, name)
	if !known {
		return false
	}
	volume, bound := s.view.Volumes.Get("", claim.Spec.VolumeName)
	if !bound || volume.Spec.NodeAffinity != nil || volume.Spec.HostPath != nil {
		return false
	}
	_, waits := w.Object.(*appsv1.StatefulSet)
	return waits && s.view.ClaimUsers(namespace, name) == 1 ||
		slices.Contains(claim.Spec.AccessModes, corev1.ReadWriteMany) || slices.Contains(claim.Spec.AccessModes, corev1.ReadOnlyMany)
}

// spreader is a selector of the topology spread constraints of a controller's pods.
type spreader struct {
	controller types.UID
	selector   labels.Selector
}

// leanedOn reports whether the placement of other pods depends on this pod. They would have to follow it, and it might then move again.
func (s *search) leanedOn(w workload, pod *corev1.Pod) (is bool) {
	namespace := s.view.NamespaceLabels(pod.Namespace)
	s.view.EachAffinitySet(func(set *placement.AffinitySet) {
		is = is || slices.ContainsFunc(set.Affinity.Required, func(t placement.AffinityTerm) bool { return t.Matches(pod, namespace) })
	})
	return is || slices.ContainsFunc(s.spreadersIn(pod.Namespace), func(other spreader) bool {
		return other.controller != w.GetUID() && other.selector.Matches(labels.Set(pod.Labels))
	})
}

func (s *search) spreadersIn(namespace string) []spreader {
	all, known := s.spreaders[namespace]
	if known {
		return all
	}
	type key struct {
		controller types.UID
		selector   string
	}
	seen := map[key]bool{}
	add := func(controller types.UID, of *metav1.LabelSelector) {
		if k := (key{controller, of.String()}); !seen[k] {
			seen[k] = true
			if selector, err := metav1.LabelSelectorAsSelector(of); err == nil && !selector.Empty() {
				all = append(all, spreader{controller, selector})
			}
		}
	}
	s.view.EachPodIn(namespace, func(p *placement.Pod) {
		ref := metav1.GetControllerOfNoCopy(p.Object)
		if ref == nil || !placement.Active(p.Object) { // such a pod never moves, so it follows no other pod
			return
		}
		for _, c := range p.Object.Spec.TopologySpreadConstraints {
			add(ref.UID, c.LabelSelector)
		}
	})
	for _, w := range workloadsIn(s.view, namespace) {
		if w.replicas > 0 { // the default spread constraints use this selector
			add(w.GetUID(), w.selector)
		}
	}
	s.spreaders[namespace] = all
	return all
}
