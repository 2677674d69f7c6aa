package plan

import (
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"shoal/internal/rules/annotations"
	"shoal/internal/rules/composepod"
	"shoal/internal/rules/exits"
	"shoal/internal/rules/rollout"
	"shoal/runtime/engine"
)

// staysExited reports whether annotations.OnExit keeps a container from being restarted. cur is nil for one that is gone.
func (p *planner) staysExited(c *corev1.Container, cur *engine.ContainerState) bool {
	switch {
	case !annotations.StaysExited(p.pod, c.Name), cur != nil && (cur.Status != engine.StatusExited || cur.Image != c.Image):
		return false
	case p.recordedExit() != "":
		return true
	case cur == nil:
		_, gone := p.goneExit(c.Name)
		return exits.RunsOnce(p.pod) && gone
	}
	limit := annotations.MaxRestartsOf(p.pod.Annotations)
	isLast := limit > 0 && cur.Attempt-p.rec.CountFrom[c.Name] >= limit
	return exits.RunsOnce(p.pod) || (isLast || annotations.IsFinalExit(p.pod, cur.ExitCode)) && p.exitedOnItsOwn(c, cur)
}

// recordInterruptions keeps reboots and fences from using up annotations.MaxRestarts: a server would then stay down after its first crash.
func (p *planner) recordInterruptions() {
	if annotations.MaxRestartsOf(p.pod.Annotations) == 0 {
		return
	}
	for i := range p.pod.Spec.Containers {
		c := &p.pod.Spec.Containers[i]
		next := 0
		if cur := p.latest[c.Name]; cur == nil {
			next = p.firstAttempt(c.Name)
		} else if !p.exitedOnItsOwn(c, cur) {
			next = cur.Attempt + 1
		}
		if next > p.rec.CountFrom[c.Name] {
			p.rec.CountFrom = cloneMap(p.rec.CountFrom)
			p.rec.CountFrom[c.Name] = next
		}
	}
}

// exitedOnItsOwn is false if this node has caused an exit, or if the host may have: many servers exit with 0 when they are asked to stop.
func (p *planner) exitedOnItsOwn(c *corev1.Container, cur *engine.ContainerState) bool {
	return cur != nil && p.rec.Stopped[c.Name] != cur.ID && !p.stale(cur) && !rollout.WasLost(p.termination(cur))
}

// recordedExit returns the reason of the final exit that an earlier plan has found, or "". It outlasts the containers and a reboot.
func (p *planner) recordedExit() string {
	if reason := exits.Reason(&p.rec.Status); reason != "" || len(p.latest) > 0 && p.rec.Status.Phase != "" && p.restartedSinceReport() {
		return reason
	}
	return exits.Reason(&p.pod.Status)
}

// restartedSinceReport reports whether a container has a later attempt than the Pod object shows.
func (p *planner) restartedSinceReport() bool {
	return slices.ContainsFunc(p.pod.Status.ContainerStatuses, func(s corev1.ContainerStatus) bool {
		cur := p.latest[s.Name]
		return cur != nil && cur.Attempt > int(s.RestartCount)
	})
}

// finalExit returns the reason of exits.Condition, or "" while a container runs or may run again.
func (p *planner) finalExit() string {
	if p.pod.Annotations[annotations.OnExit] == "" {
		return ""
	}
	if exits.RunsOnce(p.pod) && p.failsAtOnce() && (p.state.Active() || p.launchedBeforeReboot()) {
		return exits.ReasonInterrupted
	}
	reason := exits.ReasonExited
	for i := range p.pod.Spec.Containers {
		c := &p.pod.Spec.Containers[i]
		if !p.staysExited(c, p.latest[c.Name]) {
			return ""
		}
		if !p.exitedOnItsOwn(c, p.latest[c.Name]) {
			reason = exits.ReasonInterrupted
		}
	}
	if recorded := p.recordedExit(); recorded != "" {
		return recorded
	}
	return reason
}

// failsAtOnce reports whether the pod's phase is Failed before its containers have stopped. Its workload acts on that status.
func (p *planner) failsAtOnce() bool {
	return p.rec.End != nil && p.rec.End.By.IsZero() || Terminal(p.pod.Status.Phase)
}

// exitCondition returns exits.Condition, if the pod has it.
func (p *planner) exitCondition() []corev1.PodCondition {
	if reason := p.finalExit(); reason != "" {
		return []corev1.PodCondition{{Type: exits.Condition, Status: corev1.ConditionTrue, Reason: reason}}
	}
	return nil
}

// completed reports whether a container counts as ready although it has exited.
func (p *planner) completed(c *corev1.Container, cur *engine.ContainerState) bool {
	if p.pod.Annotations[annotations.OnExit] != annotations.ExitCompletes || cur == nil || cur.ExitCode != 0 || !p.staysExited(c, cur) {
		return false
	}
	return p.recordedExit() == exits.ReasonExited || p.exitedOnItsOwn(c, cur)
}

// outlivedSandbox reports whether a pod with a final exit has lost its sandbox or a container, as in a reboot. Setting it up again would run its
// init containers and deliver its files. So it ends, and gets a tombstone.
func (p *planner) outlivedSandbox() bool {
	if !p.state.Bound || p.finalExit() == "" {
		return false
	}
	return p.state.SandboxDead || slices.ContainsFunc(p.pod.Spec.Containers, func(c corev1.Container) bool {
		cur := p.latest[c.Name]
		return cur == nil || p.stale(cur)
	})
}

// LogsLaunch reports whether the start of a container must be durable before it happens: the pod is a Compose Job's, or runs once. Otherwise a
// power cut would start it again, unless its node had reported it.
func LogsLaunch(pod *corev1.Pod, container string) bool {
	isJob := pod.Labels[composepod.ServiceLabel] != "" && pod.Spec.RestartPolicy == corev1.RestartPolicyNever
	return (isJob || exits.RunsOnce(pod)) && !IsStatic(pod) &&
		slices.ContainsFunc(pod.Spec.Containers, func(c corev1.Container) bool { return c.Name == container })
}

// launchedBeforeReboot reports whether only Record.Launched tells that a container has run.
func (p *planner) launchedBeforeReboot() bool {
	return p.rec.Launched && (p.state.Sandbox == nil || p.state.SandboxDead) && !regularStarted(&p.rec.Status) &&
		!slices.ContainsFunc(p.state.Containers, func(c engine.ContainerState) bool { return c.Status != engine.StatusCreated })
}

// checkLaunch fails a pod whose container has run and left no trace.
func (p *planner) checkLaunch() {
	if p.rec.End == nil && p.launchedBeforeReboot() && !Terminal(p.pod.Status.Phase) && p.recordedExit() == "" {
		p.fail(&End{Reason: exits.ReasonInterrupted, Message: "The host restarted after the container had started.", Disruption: true},
			corev1.EventTypeWarning)
	}
}

// tombstoneWait is how long after its deletion was due a pod waits for its tombstone. None comes if its workload is gone.
const tombstoneWait = time.Minute

// awaitsTombstone reports whether the final delete of the Pod object is left to the shard leader.
func (p *planner) awaitsTombstone() bool {
	until := p.pod.DeletionTimestamp.Add(tombstoneWait)
	if p.finalExit() == "" || !p.now.Before(until) {
		return false
	}
	reported := *p.pod
	reported.Status.Conditions = slices.Concat(p.pod.Status.Conditions, p.exitCondition())
	if !exits.NeedsTombstone(&reported) {
		return false
	}
	p.wake(until)
	return true
}

// recordStops records the containers that this decision stops.
func (p *planner) recordStops() {
	for _, action := range p.out.Actions {
		for name, cur := range p.latest {
			stops := action.Verb == StopContainer && action.ID == cur.ID || action.Verb == KillPod && cur.Status == engine.StatusRunning
			if stops && annotations.StaysExited(p.pod, name) {
				p.rec.Stopped = cloneMap(p.rec.Stopped)
				p.rec.Stopped[name] = cur.ID
			}
		}
	}
}
