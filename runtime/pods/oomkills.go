package pods

import (
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"shoal/runtime/engine"
	"shoal/runtime/plan"
)

// oomWatch finds the OOM kills that a container survives, as a server does when the kernel kills one of its workers. No status shows those.
type oomWatch struct {
	since time.Time
	// reported are the kernel's counters of the running containers, by ID.
	reported map[string]uint64
}

// reportOOMKills writes an event for each container with a memory limit whose counter has risen.
func (a *Agent) reportOOMKills(watch *oomWatch) {
	counted := map[string]uint64{}
	for _, w := range a.allWorkers() {
		w.mu.Lock()
		pod := w.pod
		containers := slices.Clone(w.state.Containers)
		w.mu.Unlock()
		for _, c := range containers {
			limit := memoryLimit(pod, c.Name)
			if c.Status != engine.StatusRunning || limit == "" {
				continue
			}
			before, known := watch.reported[c.ID]
			details, err := a.cfg.Engine.Details(c.PodUID, c.ID)
			if err != nil { // the container has just exited
				continue
			}
			counted[c.ID] = details.OOMKills
			// The peer has reported the kills from before its restart.
			if details.OOMKills > before && (known || !c.StartedAt.Before(watch.since)) {
				w.warn(pod, plan.FieldPath(pod, c.Name), "ProcessOOMKilled",
					fmt.Sprintf("The kernel killed a process of container %s, which has a memory limit of %s and keeps running", c.Name, limit))
			}
		}
	}
	watch.reported = counted
}

// memoryLimit returns that of a container, or else of its pod, or "".
func memoryLimit(pod *corev1.Pod, container string) string {
	for _, c := range slices.Concat(pod.Spec.Containers, pod.Spec.InitContainers) {
		if limit := c.Resources.Limits.Memory(); c.Name == container && !limit.IsZero() {
			return limit.String()
		}
	}
	if whole := pod.Spec.Resources; whole != nil && !whole.Limits.Memory().IsZero() {
		return whole.Limits.Memory().String()
	}
	return ""
}
