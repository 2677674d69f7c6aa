package plan

import (
	"time"

	corev1 "k8s.io/api/core/v1"

	"shoal/internal/rules/evacuation"
	"shoal/runtime/engine"
)

// sidecarGrace is what a sidecar gets to stop when the pod's grace period is used up by the time its turn comes.
const sidecarGrace = 2 * time.Second

// killAfter is how long after a stop should have ended it is enforced (or when a shorter grace period was asked for since).
const killAfter = 2 * time.Second

// end brings the pod as a whole to an end: containers in order, then all else, then the object if it is being deleted.
func (p *planner) end() {
	p.ending = true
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
		deadline, leaves := p.deadline(), p.leaves()
		if p.now.Before(leaves) && p.anyRunning() {
			p.wake(leaves)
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
	case p.state.InFlight[Key{Verb: DeletePod}]: // that the pod is gone is often heard before the answer, which is not to be broken off
	case p.state.Removed:
		p.out.Done = true
	case p.pod.DeletionTimestamp == nil:
	case p.state.Deleted:
		p.out.Done = true
	default:
		p.try(Action{Key: Key{Verb: DeletePod}})
	}
}

// evictionGrace is what an evicted pod gets to stop: it holds what others need.
const evictionGrace = time.Second

// farewell is how long a pod runs on that is to end by a given time and has said that it is not ready: until nobody sends it requests any more.
const farewell = time.Second

// leaves is when a pod's containers are asked to stop.
func (p *planner) leaves() time.Time {
	if p.rec.End == nil && p.pod.DeletionTimestamp != nil && (p.state.Superseded || !evacuation.SurgesUntil(p.pod).IsZero()) {
		return p.rec.StopFrom.Add(evacuation.Linger)
	}
	if p.rec.End == nil || p.rec.End.By.IsZero() || p.pod.DeletionTimestamp != nil {
		return p.rec.StopFrom
	}
	return Earliest(p.rec.StopFrom.Add(farewell), p.rec.End.By)
}

// deadline is when the whole pod must have stopped.
func (p *planner) deadline() time.Time {
	end := p.rec.End
	switch {
	case end == nil:
		return p.leaves().Add(podGrace(p.pod))
	case end.Reason == ReasonEvicted:
		return p.rec.StopFrom.Add(evictionGrace)
	}
	return Earliest(p.leaves().Add(podGrace(p.pod)), end.By)
}

// busy reports whether something is in flight that makes what a teardown would remove.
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

// stopAll stops every container by the deadline: first all but sidecars, then sidecars from the last to the first. It reports whether
// none is left. Readiness goes on being probed meanwhile.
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
	for i := len(p.pod.Spec.InitContainers) - 1; i >= 0; i-- {
		cur := p.latest[p.pod.Spec.InitContainers[i].Name]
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

// hookSidecars runs the preStop hooks of sidecars at once, with those of all others: only their signals wait for their turn.
func (p *planner) hookSidecars(sidecars map[string]bool, deadline time.Time) {
	for i := range p.state.Containers {
		cur := &p.state.Containers[i]
		if sidecars[cur.Name] && cur.Status == engine.StatusRunning && HasPreStop(FindContainer(p.pod, cur.Name)) && !p.state.PreStopped[cur.ID] {
			p.try(Action{Key: Key{Verb: RunPreStop, Subject: cur.ID}, Container: cur.Name, ID: cur.ID, Grace: max(0, deadline.Sub(p.now))})
		}
	}
}

// stopOne asks a container to stop by the deadline, and kills it when it is still there well after.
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

// FindContainer finds a container of any sort by its name; nil if the pod has none.
func FindContainer(pod *corev1.Pod, name string) *corev1.Container {
	for _, c := range allContainers(pod) {
		if c.Name == name {
			return c
		}
	}
	return nil
}
