package plan

import (
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"shoal/internal/rules/composepod"
	"shoal/internal/rules/exits"
	"shoal/internal/rules/filleddisk"
)

// owned are the condition types that the node writes. All others belong to other controllers, and are preserved.
var owned = map[corev1.PodConditionType]bool{
	corev1.PodScheduled: true, corev1.PodReady: true, corev1.PodInitialized: true,
	corev1.ContainersReady: true, corev1.PodReadyToStartContainers: true,
	corev1.PodResizePending: true, corev1.PodResizeInProgress: true, corev1.AllContainersRestarting: true,
	filleddisk.Condition: true, exits.Condition: true, composepod.Listening: true,
}

// conditions returns the pod's foreign conditions, followed by the node's own. lastTransitionTime changes only with the status.
func (p *planner) conditions(s, old *corev1.PodStatus) []corev1.PodCondition {
	var out []corev1.PodCondition
	end := p.rec.End
	why, disrupted := p.disruption(s)
	for _, c := range p.pod.Status.Conditions {
		if !owned[c.Type] && (!disrupted || c.Type != corev1.DisruptionTarget) {
			out = append(out, c)
		}
	}
	containersReady := p.containersReady(s)
	ready := containersReady
	ready.Type = corev1.PodReady
	if ready.Status == corev1.ConditionTrue {
		ready = gatesReady(p.pod, out)
	}
	if end != nil && ready.Status == corev1.ConditionTrue {
		ready.Status, ready.Reason, ready.Message = corev1.ConditionFalse, end.Reason, end.Message
	}
	own := []corev1.PodCondition{p.readyToStart(), p.initialized(s), ready, containersReady,
		{Type: corev1.PodScheduled, Status: corev1.ConditionTrue}}
	own = slices.Concat(own, p.restartAllCondition(), p.exitCondition(), p.listeningCondition())
	if disrupted {
		own = append(own, corev1.PodCondition{
			Type: corev1.DisruptionTarget, Status: corev1.ConditionTrue, Reason: corev1.PodReasonTerminationByKubelet, Message: why,
		})
	}
	if end != nil && end.FilledDisk {
		own = append(own, corev1.PodCondition{Type: filleddisk.Condition, Status: corev1.ConditionTrue, Reason: end.Reason, Message: end.Message})
	}
	for _, c := range append(own, p.resizeConditions()...) {
		c.ObservedGeneration = p.pod.Generation
		c.LastTransitionTime = *stamp(p.now)
		for _, list := range [][]corev1.PodCondition{old.Conditions, p.pod.Status.Conditions} {
			if before := FindCondition(list, c.Type); before != nil && before.Status == c.Status {
				c.LastTransitionTime = before.LastTransitionTime
				break
			}
		}
		out = append(out, c)
	}
	return out
}

// hasListened stays true across restarts of the container and of the peer: a server that is down for a moment is no worker.
func (p *planner) hasListened() bool {
	for _, list := range [][]corev1.PodCondition{p.rec.Status.Conditions, p.pod.Status.Conditions} {
		if c := FindCondition(list, composepod.Listening); c != nil && c.Status == corev1.ConditionTrue {
			return true
		}
	}
	return p.state.Listened
}

func (p *planner) listeningCondition() []corev1.PodCondition {
	switch {
	case !composepod.ReportsListening(p.pod):
		return nil
	case p.hasListened():
		return []corev1.PodCondition{{Type: composepod.Listening, Status: corev1.ConditionTrue}}
	}
	return []corev1.PodCondition{{Type: composepod.Listening, Status: corev1.ConditionFalse}}
}

func (p *planner) readyToStart() corev1.PodCondition {
	if p.state.Sandbox != nil && p.networked() && !p.state.TornDown {
		return corev1.PodCondition{Type: corev1.PodReadyToStartContainers, Status: corev1.ConditionTrue}
	}
	return corev1.PodCondition{Type: corev1.PodReadyToStartContainers, Status: corev1.ConditionFalse}
}

func (p *planner) initialized(s *corev1.PodStatus) corev1.PodCondition {
	c := corev1.PodCondition{Type: corev1.PodInitialized, Status: corev1.ConditionTrue}
	if s.Phase == corev1.PodSucceeded {
		c.Reason = "PodCompleted"
		return c
	}
	var incomplete []string
	for i := range p.pod.Spec.InitContainers {
		st := &s.InitContainerStatuses[i]
		if done := st.Ready; !done && (!Restartable(&p.pod.Spec.InitContainers[i]) || st.Started == nil || !*st.Started) {
			incomplete = append(incomplete, st.Name)
		}
	}
	if len(incomplete) > 0 && !regularStarted(s) {
		c.Status, c.Reason = corev1.ConditionFalse, "ContainersNotInitialized"
		c.Message = fmt.Sprintf("containers with incomplete status: %s", incomplete)
	}
	return c
}

// regularStarted reports whether a regular container of the pod has ever run.
func regularStarted(s *corev1.PodStatus) bool {
	for i := range s.ContainerStatuses {
		if st := &s.ContainerStatuses[i]; st.State.Running != nil || lastTermination(st) != nil {
			return true
		}
	}
	return false
}

func (p *planner) containersReady(s *corev1.PodStatus) corev1.PodCondition {
	c := corev1.PodCondition{Type: corev1.ContainersReady, Status: corev1.ConditionFalse}
	switch s.Phase {
	case corev1.PodSucceeded:
		c.Reason = "PodCompleted"
		return c
	case corev1.PodFailed:
		c.Reason = "PodFailed"
		return c
	}
	var unready []string
	for i := range p.pod.Spec.InitContainers {
		if Restartable(&p.pod.Spec.InitContainers[i]) && !s.InitContainerStatuses[i].Ready {
			unready = append(unready, s.InitContainerStatuses[i].Name)
		}
	}
	for i := range s.ContainerStatuses {
		if !s.ContainerStatuses[i].Ready {
			unready = append(unready, s.ContainerStatuses[i].Name)
		}
	}
	if len(unready) == 0 {
		c.Status = corev1.ConditionTrue
		return c
	}
	c.Reason, c.Message = "ContainersNotReady", fmt.Sprintf("containers with unready status: %s", unready)
	p.explainFrozen(&c)
	return c
}

// gatesReady returns the Ready condition of a pod whose containers are ready, which depends only on its readiness gates.
func gatesReady(pod *corev1.Pod, foreign []corev1.PodCondition) corev1.PodCondition {
	c := corev1.PodCondition{Type: corev1.PodReady, Status: corev1.ConditionTrue}
	var missing []string
	for _, gate := range pod.Spec.ReadinessGates {
		switch have := FindCondition(foreign, gate.ConditionType); {
		case have == nil:
			missing = append(missing, fmt.Sprintf("corresponding condition of pod readiness gate %q does not exist.", gate.ConditionType))
		case have.Status != corev1.ConditionTrue:
			missing = append(missing, fmt.Sprintf("the status of pod readiness gate %q is not \"True\", but %v", gate.ConditionType, have.Status))
		}
	}
	if len(missing) > 0 {
		c.Status, c.Reason, c.Message = corev1.ConditionFalse, "ReadinessGatesNotReady", strings.Join(missing, ", ")
	}
	return c
}

// MergeStatus returns the status to store if the Pod object has changed since the node computed its report. It keeps the stored conditions of other
// controllers, and never leaves a terminal phase.
func MergeStatus(stored, reported corev1.PodStatus) corev1.PodStatus {
	out := *reported.DeepCopy()
	out.Conditions = nil
	disruption := FindCondition(reported.Conditions, corev1.DisruptionTarget)
	disrupted := disruption != nil && disruption.Reason == corev1.PodReasonTerminationByKubelet
	for _, c := range stored.Conditions {
		if !owned[c.Type] && (!disrupted || c.Type != corev1.DisruptionTarget) {
			out.Conditions = append(out.Conditions, c)
		}
	}
	for _, c := range reported.Conditions {
		if owned[c.Type] || disrupted && c.Type == corev1.DisruptionTarget {
			out.Conditions = append(out.Conditions, c)
		}
	}
	if Terminal(stored.Phase) {
		out.Phase = stored.Phase
	}
	out.NominatedNodeName = stored.NominatedNodeName
	out.ResourceClaimStatuses, out.ExtendedResourceClaimStatus = stored.ResourceClaimStatuses, stored.ExtendedResourceClaimStatus
	if out.StartTime == nil || stored.StartTime != nil && stored.StartTime.Before(out.StartTime) {
		out.StartTime = stored.StartTime
	}
	if stored.QOSClass != "" {
		out.QOSClass = stored.QOSClass
	}
	return out
}
