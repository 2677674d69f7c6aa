package plan

import (
	corev1 "k8s.io/api/core/v1"

	"shoal/internal/rules/annotations"
	"shoal/runtime/engine"
)

// staysExited reports whether annotations.OnExit keeps a container from being restarted. Many servers exit with 0 when they are asked to stop,
// so an exit does not count if this node caused it, or if the host has restarted since.
func (p *planner) staysExited(c *corev1.Container, cur *engine.ContainerState) bool {
	return cur != nil && cur.Status == engine.StatusExited && annotations.IsFinalExit(p.pod, cur.ExitCode) &&
		annotations.StaysExited(p.pod, c.Name) && p.rec.Stopped[c.Name] != cur.ID && cur.Image == c.Image && !p.stale(cur)
}

// completed reports whether a container counts as ready although it has exited.
func (p *planner) completed(c *corev1.Container, cur *engine.ContainerState) bool {
	return p.pod.Annotations[annotations.OnExit] == annotations.ExitCompletes && p.staysExited(c, cur) && cur.ExitCode == 0
}

// recordStops records the containers that this decision stops.
func (p *planner) recordStops() {
	for _, action := range p.out.Actions {
		if action.Verb == StopContainer && annotations.StaysExited(p.pod, action.Container) {
			p.rec.Stopped = cloneMap(p.rec.Stopped)
			p.rec.Stopped[action.Container] = action.ID
		}
	}
}
