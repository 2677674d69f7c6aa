package placement

import (
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// Foresee applies the API's pod defaults that matter for scheduling to a pod that is planned from a template: requests from limits, host
// ports on the host network, and the priority of its class. Templates do not get these defaults. Other changes by admission (limit ranges,
// runtime classes, webhooks) appear only when the pod is committed.
func (v *View) Foresee(pod *corev1.Pod) {
	for _, containers := range [][]corev1.Container{pod.Spec.InitContainers, pod.Spec.Containers} {
		for i := range containers {
			requestLimits(&containers[i].Resources)
			for j := range containers[i].Ports {
				if port := &containers[i].Ports[j]; pod.Spec.HostNetwork && port.HostPort == 0 {
					port.HostPort = port.ContainerPort
				}
			}
		}
	}
	if pod.Spec.Priority == nil {
		pod.Spec.Priority = v.priorityOf(pod.Spec.PriorityClassName)
	}
}

func requestLimits(r *corev1.ResourceRequirements) {
	for name, limit := range r.Limits {
		if _, requested := r.Requests[name]; !requested {
			if r.Requests == nil {
				r.Requests = corev1.ResourceList{}
			}
			r.Requests[name] = limit.DeepCopy()
		}
	}
}

// priorityOf returns the value of a PriorityClass, or nil if the class is unknown. An empty name selects the lowest default class.
func (v *View) priorityOf(class string) *int32 {
	if class != "" {
		if c, ok := v.PriorityClasses.Get("", class); ok {
			return new(c.Value)
		}
		return nil
	}
	var lowest *int32
	for _, c := range v.PriorityClasses.byKey {
		if c.GlobalDefault && (lowest == nil || c.Value < *lowest) {
			lowest = new(c.Value)
		}
	}
	return lowest
}

// foreseenAffinity returns a pod's affinity as it will be stored: on creation, the API server merges matchLabelKeys and mismatchLabelKeys
// into the selectors (KEP-3633). The affinity of a stored pod is returned unchanged.
func foreseenAffinity(pod *corev1.Pod) *corev1.Affinity {
	hasKeys := false
	eachAffinityTerm(pod.Spec.Affinity, func(t *corev1.PodAffinityTerm) {
		hasKeys = hasKeys || len(t.MatchLabelKeys)+len(t.MismatchLabelKeys) > 0
	})
	if pod.ResourceVersion != "" || !hasKeys {
		return pod.Spec.Affinity
	}
	merged := pod.Spec.Affinity.DeepCopy()
	eachAffinityTerm(merged, func(t *corev1.PodAffinityTerm) {
		if t.LabelSelector != nil {
			mergeLabelKeys(t.LabelSelector, t.MatchLabelKeys, metav1.LabelSelectorOpIn, pod.Labels)
			mergeLabelKeys(t.LabelSelector, t.MismatchLabelKeys, metav1.LabelSelectorOpNotIn, pod.Labels)
		}
	})
	return merged
}

func eachAffinityTerm(a *corev1.Affinity, f func(*corev1.PodAffinityTerm)) {
	each := func(required []corev1.PodAffinityTerm, preferred []corev1.WeightedPodAffinityTerm) {
		for i := range required {
			f(&required[i])
		}
		for i := range preferred {
			f(&preferred[i].PodAffinityTerm)
		}
	}
	if near := a.PodAffinity; near != nil {
		each(near.RequiredDuringSchedulingIgnoredDuringExecution, near.PreferredDuringSchedulingIgnoredDuringExecution)
	}
	if far := a.PodAntiAffinity; far != nil {
		each(far.RequiredDuringSchedulingIgnoredDuringExecution, far.PreferredDuringSchedulingIgnoredDuringExecution)
	}
}

// mergeLabelKeys adds a requirement for each key that is not merged yet.
func mergeLabelKeys(into *metav1.LabelSelector, keys []string, operator metav1.LabelSelectorOperator, labels map[string]string) {
	for _, key := range keys {
		value, labelled := labels[key]
		merged := slices.ContainsFunc(into.MatchExpressions, func(r metav1.LabelSelectorRequirement) bool {
			return r.Key == key && r.Operator == operator && slices.Equal(r.Values, []string{value})
		})
		if labelled && !merged {
			into.MatchExpressions = append(into.MatchExpressions, metav1.LabelSelectorRequirement{Key: key, Operator: operator, Values: []string{value}})
		}
	}
}
