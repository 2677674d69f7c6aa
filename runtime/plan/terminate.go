package plan

import (
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"shoal/internal/rules/evacuation"
	"shoal/runtime/engine"
)

// sidecarGrace is a sidecar's grace period if the pod's has expired before the sidecar is signaled.
const sidecarGrace = 2 * time.Second

// killAfter is how long after its deadline a container is killed if its stop is still in flight, as when the grace period was shortened meanwhile.
const killAfter = 2 * time.Second

// terminate stops the pod's containers in order, tears down the rest, and finally deletes the Pod object if its deletion was requested.
func (p *planner) terminate() {
	p.terminating = true
	if p.rec.StopFrom.IsZero() {
		p.rec.StopFrom = p.now
	}
	for _, verb := range []Verb{PullImage, InspectImage, RunPostStart, AdmitPod} {
		for key := range p.state.InFlight {
			if key.Verb == verb {
				p.out.Cancel = append(p.out.Cancel, key)
			}
		}
	}
	if !p.state.TornDown {
		deadline, stopAt := p.deadline(), p.stopTime()
		if p.now.Before(stopAt) && p.anyRunning() {
			p.wake(stopAt)
			return
		}
		if !p.stopAll(deadline, "") || p.busy() {
			return
		}
		p.stopped = true
		p.try(Action{Key: Key{Verb: Teardown}})
		return
	}
	p.stopped = true
	switch {
	case p.state.InFlight[Key{Verb: DeletePod}]: // the watch often reports the deletion before the response arrives; do not cancel the request
	case p.state.Removed:
		p.out.Done = true
	case p.pod.DeletionTimestamp == nil:
	case p.state.Deleted:
		p.out.Done = true
	case p.awaitsTombstone():
	default:
		p.try(Action{Key: Key{Verb: DeletePod}})
	}
}

// evictionGrace is the grace period of an evicted pod. It is short because other pods need the resources.
const evictionGrace = time.Second

// drainDelay is how long a pod with an End.By keeps running after it became unready, so that all nodes stop sending it requests.
const drainDelay = time.Second

// stopTime returns when the pod's containers are signaled.
func (p *planner) stopTime() time.Time {
	if p.rec.End == nil && p.pod.DeletionTimestamp != nil && (p.state.Superseded || !evacuation.SurgesUntil(p.pod).IsZero()) {
		return p.rec.StopFrom.Add(evacuation.Linger)
	}
	if p.rec.End == nil || p.rec.End.By.IsZero() || p.pod.DeletionTimestamp != nil {
		return p.rec.StopFrom
	}
	return Earliest(p.rec.StopFrom.Add(drainDelay), p.rec.End.By)
}

// deadline returns when the whole pod must have stopped.
func (p *planner) deadline() time.Time {
	end := p.rec.End
	switch {
	case end == nil:
		return p.stopTime().Add(podGrace(p.pod))
	case end.Reason == ReasonEvicted:
		return p.rec.StopFrom.Add(evictionGrace)
	}
	return Earliest(p.stopTime().Add(podGrace(p.pod)), end.By)
}

// busy reports whether an in-flight action may create something that a teardown would have to remove.
func (p *planner) busy() bool {
	for key := range p.state.InFlight {
		switch key.Verb {
		case PullImage, InspectImage, RunPostStart, AdmitPod, Teardown, DeletePod:
		default:
			return true
		}
	}
	return false
}

// stopAll stops every container by the deadline: first all but the sidecars, then the sidecars in reverse order. It reports whether all have stopped.
// Readiness probes continue meanwhile.
func (p *planner) stopAll(deadline time.Time, reason string) (done bool) {
	sidecars := map[string]bool{}
	for i := range p.pod.Spec.InitContainers {
		c := &p.pod.Spec.InitContainers[i]
		sidecars[c.Name] = Restartable(c)
	}
	done = true
	for i := range p.state.Containers {
		if cur := &p.state.Containers[i]; !sidecars[cur.Name] && cur.Status == engine.StatusRunning {
			done = false
			p.stopOne(cur, deadline, reason)
		}
	}
	if !done {
		p.hookSidecars(sidecars, deadline)
		return false
	}
	for _, container := range slices.Backward(p.pod.Spec.InitContainers) {
		cur := p.latest[container.Name]
		if cur != nil && cur.Status == engine.StatusRunning {
			if earliest := p.now.Add(sidecarGrace); deadline.Before(earliest) && !p.state.InFlight[Key{Verb: StopContainer, Subject: cur.ID}] {
				deadline = earliest
			}
			p.stopOne(cur, deadline, reason)
			return false
		}
	}
	return true
}

// hookSidecars runs the sidecars' preStop hooks together with those of the other containers. Only the sidecars' signals are ordered.
func (p *planner) hookSidecars(sidecars map[string]bool, deadline time.Time) {
	for i := range p.state.Containers {
		cur := &p.state.Containers[i]
		if sidecars[cur.Name] && cur.Status == engine.StatusRunning && HasPreStop(FindContainer(p.pod, cur.Name)) && !p.state.PreStopped[cur.ID] {
			p.try(Action{Key: Key{Verb: RunPreStop, Subject: cur.ID}, Container: cur.Name, ID: cur.ID, Grace: max(0, deadline.Sub(p.now))})
		}
	}
}

// stopOne stops a container by the deadline, and kills it if it still runs killAfter later.
func (p *planner) stopOne(cur *engine.ContainerState, deadline time.Time, reason string) {
	c := FindContainer(p.pod, cur.Name)
	if reason == "" {
		reason = "Stopping container " + cur.Name
	}
	key := Key{Verb: StopContainer, Subject: cur.ID}
	if p.state.InFlight[Key{Verb: RunPreStop, Subject: cur.ID}] && p.now.Before(deadline) {
		p.wake(deadline)
	} else if !p.state.InFlight[key] {
		hook := HasPreStop(c) && !p.state.PreStopped[cur.ID]
		p.try(Action{Key: key, Container: cur.Name, ID: cur.ID, Grace: max(0, deadline.Sub(p.now)), PreStop: hook, Reason: reason})
	} else if kill := deadline.Add(killAfter); p.now.Before(kill) {
		p.wake(kill)
	} else {
		p.try(Action{Key: Key{Verb: KillContainer, Subject: cur.ID}, Container: cur.Name, ID: cur.ID})
	}
	if c != nil && p.state.started(c, cur) && c.ReadinessProbe != nil {
		p.out.Probes = append(p.out.Probes, ProbeTarget{Container: c.Name, ContainerID: cur.ID, Kind: ReadinessProbe, StartedAt: cur.StartedAt})
	}
}

// FindContainer returns the init, regular or ephemeral container with a name, or nil.
func FindContainer(pod *corev1.Pod, name string) *corev1.Container {
	for _, c := range allContainers(pod) {
		if c.Name == name {
			return c
		}
	}
	return nil
}
