package plan

import (
	"encoding/json"
	"maps"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
)

// Allocation has the resources that an in-place resize can change, by container name. The key "" has the pod-level resources.
type Allocation map[string]corev1.ResourceRequirements

// AllocationOf returns the resources in a pod's spec.
func AllocationOf(pod *corev1.Pod) Allocation {
	a := Allocation{}
	for _, list := range [][]corev1.Container{pod.Spec.InitContainers, pod.Spec.Containers} {
		for i := range list {
			a[list[i].Name] = list[i].Resources
		}
	}
	if pod.Spec.Resources != nil {
		a[""] = *pod.Spec.Resources
	}
	return a
}

// Equal reports whether two allocations are semantically equal.
func (a Allocation) Equal(b Allocation) bool {
	return maps.EqualFunc(a, b, func(x, y corev1.ResourceRequirements) bool { return equality.Semantic.DeepEqual(x, y) })
}

// With returns a copy of a in which one container has the cgroup resources that from gives it.
func (a Allocation) With(name string, from Allocation) Allocation {
	out := cloneMap(a)
	out[name] = from.cgroup(name)
	return out
}

// cgroup returns the resources of a container's cgroup: its own, and the pod's limits where it has none.
func (a Allocation) cgroup(name string) corev1.ResourceRequirements {
	own := a[name]
	own.Limits = limitsWithin(a[""].Limits, own.Limits)
	return own
}

// cgroups returns the cgroup resources of all containers.
func (a Allocation) cgroups() Allocation {
	out := Allocation{}
	for name := range a {
		out[name] = a.cgroup(name)
	}
	return out
}

// Overwrite replaces the resources in a pod's spec. The caller must own the pod.
func (a Allocation) Overwrite(pod *corev1.Pod) {
	for _, list := range [][]corev1.Container{pod.Spec.InitContainers, pod.Spec.Containers} {
		for i := range list {
			if r, have := a[list[i].Name]; have {
				list[i].Resources = r
			}
		}
	}
	if r, have := a[""]; have {
		pod.Spec.Resources = &r
	}
}

// Of returns a shallow copy of a pod with the allocation in place of its spec's resources.
func (a Allocation) Of(pod *corev1.Pod) *corev1.Pod {
	out := *pod
	out.Spec.InitContainers = append([]corev1.Container(nil), pod.Spec.InitContainers...)
	out.Spec.Containers = append([]corev1.Container(nil), pod.Spec.Containers...)
	a.Overwrite(&out)
	return &out
}

// ResizeSummary returns the JSON text that the kubelet puts into its resize events.
func ResizeSummary(pod *corev1.Pod, message string) string {
	type entry struct {
		Name      string                      `json:"name"`
		Resources corev1.ResourceRequirements `json:"resources,omitempty"`
	}
	text := struct {
		InitContainers []entry `json:"initContainers,omitempty"`
		Containers     []entry `json:"containers,omitempty"`
		Generation     int64   `json:"generation"`
		Error          string  `json:"error,omitempty"`
	}{Generation: pod.Generation, Error: message}
	for i := range pod.Spec.InitContainers {
		text.InitContainers = append(text.InitContainers, entry{pod.Spec.InitContainers[i].Name, pod.Spec.InitContainers[i].Resources})
	}
	for i := range pod.Spec.Containers {
		text.Containers = append(text.Containers, entry{pod.Spec.Containers[i].Name, pod.Spec.Containers[i].Resources})
	}
	data, err := json.Marshal(text)
	if err != nil {
		return message // quantities always marshal
	}
	return string(data)
}

// limitsWithin returns a container's limits, with the pod-level limits in place of missing ones.
func limitsWithin(pod, own corev1.ResourceList) corev1.ResourceList {
	if len(pod) == 0 {
		return own
	}
	out := maps.Clone(pod)
	for name, limit := range own {
		if !limit.IsZero() {
			out[name] = limit
		}
	}
	return out
}
