package plan

import (
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	resourcehelper "k8s.io/component-helpers/resource"

	"shoal/internal/rules/annotations"
	"shoal/runtime/engine"
)

// The kubelet's constants for cgroups and the OOM killer.
// https://kubernetes.io/docs/concepts/scheduling-eviction/node-pressure-eviction/#node-out-of-memory-behavior
const (
	cpuPeriod        = 100_000 // µs
	minQuota         = 1000    // µs
	minShares        = 2
	sharesPerCPU     = 1024
	oomGuaranteed    = -997
	oomBestEffort    = 1000
	CriticalPriority = 2_000_000_000
	// systemNodeCritical is the priority class of the pods that a node cannot work without.
	systemNodeCritical = "system-node-critical"
)

// ContainerResources returns the cgroup settings of one container.
func ContainerResources(pod *corev1.Pod, c *corev1.Container, allocatable corev1.ResourceList) engine.Resources {
	limits := c.Resources.Limits
	if pod.Spec.Resources != nil {
		limits = limitsWithin(pod.Spec.Resources.Limits, limits)
	}
	r := cgroupSettings(c.Resources.Requests, limits)
	r.OOMGroup = pod.Annotations[annotations.OOMKill] != annotations.OOMKillProcess
	r.OOMScoreAdj = oomScore(pod, c, allocatable)
	for name, q := range limits {
		if size, ok := strings.CutPrefix(string(name), corev1.ResourceHugePagesPrefix); ok {
			if r.HugePages == nil {
				r.HugePages = map[string]uint64{}
			}
			r.HugePages[strings.Replace(size, "i", "B", 1)] = uint64(q.Value()) // hugepages-2Mi → 2MB
		}
	}
	return r
}

// PodResources returns the settings of the pod's cgroup. A limit applies only if it is pod-level, or every container has one.
func PodResources(pod *corev1.Pod) engine.Resources {
	requests := resourcehelper.PodRequests(pod, resourcehelper.PodResourcesOptions{ExcludeOverhead: false})
	limits := resourcehelper.PodLimits(pod, resourcehelper.PodResourcesOptions{})
	effective := corev1.ResourceList{}
	for _, name := range []corev1.ResourceName{corev1.ResourceCPU, corev1.ResourceMemory} {
		if q, ok := limits[name]; ok && everyLimited(pod, name) {
			effective[name] = q
		}
	}
	return cgroupSettings(requests, effective)
}

func cgroupSettings(requests, limits corev1.ResourceList) engine.Resources {
	r := engine.Resources{CPUShares: minShares, Memory: limits.Memory().Value()}
	cpu := requests.Cpu()
	if _, requested := requests[corev1.ResourceCPU]; !requested {
		cpu = limits.Cpu()
	}
	if shares := cpu.MilliValue() * sharesPerCPU / 1000; shares > minShares {
		r.CPUShares = uint64(shares)
	}
	if limit := limits.Cpu().MilliValue(); limit > 0 {
		r.CPUQuota, r.CPUPeriod = max(limit*cpuPeriod/1000, minQuota), cpuPeriod
	}
	return r
}

// oomScore returns an oom_score_adj with which the kernel first kills the containers that exceed their memory request.
func oomScore(pod *corev1.Pod, c *corev1.Container, allocatable corev1.ResourceList) int {
	if pod.Spec.PriorityClassName == systemNodeCritical {
		return oomGuaranteed
	}
	switch QOSClass(pod) {
	case corev1.PodQOSGuaranteed:
		return oomGuaranteed
	case corev1.PodQOSBestEffort:
		return oomBestEffort
	}
	capacity := allocatable.Memory().Value()
	if capacity == 0 {
		capacity = resource.NewScaledQuantity(16, resource.Giga).Value()
	}
	spare := spareMemory(pod)
	request := c.Resources.Requests.Memory().Value() + spare
	if Restartable(c) { // a sidecar must not be killed before the containers that it serves
		least := pod.Spec.Containers[0].Resources.Requests.Memory().Value()
		for i := range pod.Spec.Containers {
			least = min(least, pod.Spec.Containers[i].Resources.Requests.Memory().Value())
		}
		request = max(request, least+spare)
	}
	return min(max(1000-int(1000*request/capacity), 1000+oomGuaranteed), oomBestEffort-1)
}

// spareMemory returns each container's share of the pod-level memory request that exceeds the sum of the containers' requests.
func spareMemory(pod *corev1.Pod) int64 {
	if pod.Spec.Resources == nil || pod.Spec.Resources.Requests.Memory().IsZero() {
		return 0
	}
	requested := resourcehelper.AggregateContainerRequests(pod, resourcehelper.PodResourcesOptions{})
	rest := pod.Spec.Resources.Requests.Memory().Value() - requested.Memory().Value()
	return max(rest, 0) / int64(len(pod.Spec.Containers)+len(pod.Spec.InitContainers))
}

// CgroupParent returns the pod's cgroup, relative to the Engine's root.
func CgroupParent(pod *corev1.Pod) string {
	switch QOSClass(pod) {
	case corev1.PodQOSGuaranteed:
		return "pod" + string(pod.UID)
	case corev1.PodQOSBestEffort:
		return "besteffort/pod" + string(pod.UID)
	}
	return "burstable/pod" + string(pod.UID)
}
