package plan

import (
	"maps"

	corev1 "k8s.io/api/core/v1"

	"shoal/runtime/engine"
)

// hasRestartAllRule reports whether a container of the pod has a rule with the action RestartAllContainers.
func hasRestartAllRule(pod *corev1.Pod) bool {
	for _, c := range allContainers(pod) {
		for _, rule := range c.RestartPolicyRules {
			if rule.Action == corev1.ContainerRestartRuleActionRestartAllContainers {
				return true
			}
		}
	}
	return false
}

// predatesRestartAll reports whether a container was started before the last RestartAllContainers.
func (p *planner) predatesRestartAll(c *engine.ContainerState) bool {
	return c.Attempt < p.rec.From[c.Name]
}

// restartAll implements RestartAllContainers: all containers are stopped without a grace period, and the pod runs its init containers again, in the
// same sandbox and with the same volumes. It reports whether containers are still being stopped. A container that triggers the rule repeatedly backs
// off, while the others keep running.
func (p *planner) restartAll() (stopping bool) {
	if !hasRestartAllRule(p.pod) {
		return false
	}
	regular := allContainers(p.pod)[:len(p.pod.Spec.InitContainers)+len(p.pod.Spec.Containers)]
	for _, c := range regular {
		cur := p.latest[c.Name]
		if cur == nil || cur.Status != engine.StatusExited || p.stale(cur) || !restartsAll(c, cur.ExitCode) {
			continue
		}
		b := p.rec.Backoffs[c.Name]
		if p.now.Before(b.wait(cur.FinishedAt)) {
			continue
		}
		if p.starting() {
			return true // wait, or markRestartAll would miss the container that is starting
		}
		p.rec.Backoffs[c.Name] = b.next(cur.FinishedAt, p.now)
		p.markRestartAll(regular)
		break
	}
	for _, c := range regular {
		if cur := p.latest[c.Name]; cur != nil && cur.Status == engine.StatusRunning && p.predatesRestartAll(cur) {
			p.restartingAll = true
			p.stopOne(cur, p.now, "All containers of the pod are restarted")
		}
	}
	return p.restartingAll
}

func (p *planner) starting() bool {
	for key := range p.state.InFlight {
		if key.Verb == StartContainer {
			return true
		}
	}
	return false
}

// markRestartAll marks every attempt that has started as predating this restart.
func (p *planner) markRestartAll(containers []*corev1.Container) {
	p.rec.From = maps.Clone(p.rec.From)
	if p.rec.From == nil {
		p.rec.From = map[string]int{}
	}
	for _, c := range containers {
		if cur := p.latest[c.Name]; cur != nil && cur.Status != engine.StatusCreated {
			p.rec.From[c.Name] = cur.Attempt + 1
		}
	}
}

// restartAllCondition returns the condition AllContainersRestarting, for a pod that has such a rule.
func (p *planner) restartAllCondition() []corev1.PodCondition {
	switch {
	case !hasRestartAllRule(p.pod):
		return nil
	case p.restartingAll:
		return []corev1.PodCondition{{
			Type: corev1.AllContainersRestarting, Status: corev1.ConditionTrue, Reason: "RestartAllContainersStarted",
			Message: "container exited with restart policy rule",
		}}
	}
	return []corev1.PodCondition{{Type: corev1.AllContainersRestarting, Status: corev1.ConditionFalse}}
}
