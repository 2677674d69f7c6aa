package model

import (
	corev1 "k8s.io/api/core/v1"

	"shoal/placement"
)

// capacityCheck independently sums the requests that the store has bound to each node. No node may be overcommitted, even when several leaders
// schedule at once.
type capacityCheck struct {
	allocatable placement.Resources
	used        map[string]*placement.Resources
}

func newCapacityCheck(allocatable corev1.ResourceList) capacityCheck {
	return capacityCheck{allocatable: placement.ResourcesOf(allocatable), used: map[string]*placement.Resources{}}
}

func (c *capacityCheck) add(pod *corev1.Pod, sign int64) {
	used := c.used[pod.Spec.NodeName]
	if used == nil {
		used = &placement.Resources{}
		c.used[pod.Spec.NodeName] = used
	}
	for _, container := range pod.Spec.Containers {
		requests := container.Resources.Requests
		used.MilliCPU += sign * requests.Cpu().MilliValue()
		used.Memory += sign * requests.Memory().Value()
	}
	used.Pods += sign
}

func (c *capacityCheck) check(m *Model, node string) {
	used, have := c.used[node], c.allocatable
	if used.MilliCPU > have.MilliCPU || used.Memory > have.Memory || used.Pods > have.Pods {
		m.violate(checkerCapacity, "%s has %dm CPU, %d bytes and %d pods bound, and can give %dm, %d and %d",
			node, used.MilliCPU, used.Memory, used.Pods, have.MilliCPU, have.Memory, have.Pods)
	}
}
