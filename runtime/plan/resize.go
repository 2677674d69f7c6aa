package plan

import (
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"

	"shoal/internal/rules/annotations"
	"shoal/runtime/engine"
)

// ConsentEvery is how often a node is asked again for room that it did not have.
const ConsentEvery = 10 * time.Second

// DeclaredFeatures are what a node must say that it can, before the API accepts what needs it; sorted.
var DeclaredFeatures = []string{"InPlacePodLevelResourcesVerticalScaling", "InPlacePodVerticalScalingInitContainers",
	"RestartAllContainersOnContainerExits", annotations.NodeFeature, annotations.ProcessFeature, annotations.NamesFeature}

// resize brings the resources of a running pod to what its spec asks for: first the node must agree, then the cgroups change, and containers
// that cannot do without are started again.
// https://kubernetes.io/docs/tasks/configure-pod-container/resize-container-resources/
func (p *planner) resize() {
	p.allocate()
	if p.state.Sandbox == nil {
		return // a new one is made as it was allocated
	}
	ids := map[string]string{}
	for _, c := range allContainers(p.pod) {
		cur := p.latest[c.Name]
		if !p.changed(c.Name) || cur == nil || cur.Status != engine.StatusRunning || p.state.InFlight[Key{Verb: StartContainer, Subject: c.Name}] {
			continue
		}
		_, known := p.rec.Applied[c.Name]
		p.applying = p.applying || known
		if !p.mustRestart(c) {
			ids[c.Name] = cur.ID
		} else if !p.state.InFlight[Key{Verb: StopContainer, Subject: cur.ID}] {
			p.stop(c, cur, graceOf(p.pod, nil), fmt.Sprintf("Container %s resize requires restart", c.Name))
		}
	}
	around := !p.rec.Around.Equal(p.rec.Allocated)
	p.applying = p.applying || around && p.rec.Around != nil
	key := Key{Verb: ResizePod}
	if len(ids) > 0 || around {
		if f, failed := p.state.Failures[key]; failed {
			p.applying, p.failure = true, &f
		}
		p.try(Action{Key: key, Containers: ids, Allocation: p.rec.Allocated})
	}
	if !p.applying && FindCondition(p.rec.Status.Conditions, corev1.PodResizeInProgress) != nil {
		p.notice("", corev1.EventTypeNormal, "ResizeCompleted", "Pod resize completed: "+ResizeSummary(p.rec.Allocated.Of(p.pod), ""))
	}
}

// allocate takes over what the spec asks for, if the node agrees.
func (p *planner) allocate() {
	want := AllocationOf(p.pod)
	if p.rec.Allocated == nil {
		// New here, or of a build that kept no account: then what the cgroups have is only known of pods that were never changed.
		p.rec.Allocated = want
		if p.state.Sandbox == nil || p.pod.Generation <= 1 {
			p.rec.Applied, p.rec.Around = want.cgroups(), want
		}
	}
	if want.Equal(p.rec.Allocated) {
		return
	}
	if why := p.state.Consent; why.Reason != "" {
		p.resizing.pending = &why
		p.wake(p.now.Add(ConsentEvery))
		if before := FindCondition(p.rec.Status.Conditions, corev1.PodResizePending); before == nil || before.Reason != why.Reason ||
			before.ObservedGeneration != p.pod.Generation {
			p.notice("", corev1.EventTypeWarning, "Resize"+why.Reason, "Pod resize "+why.Reason+": "+ResizeSummary(p.pod, why.Message))
		}
		return
	}
	p.rec.Allocated = want
	for _, c := range allContainers(p.pod) {
		if cur := p.latest[c.Name]; cur == nil || cur.Status != engine.StatusRunning {
			p.rec.Applied = p.rec.Applied.With(c.Name, want) // what starts next has them
		}
	}
	p.notice("", corev1.EventTypeNormal, "ResizeStarted", "Pod resize started: "+ResizeSummary(p.pod, ""))
}

// changed reports whether a container does not have, as far as is known, what it was allocated. Ephemeral ones have no resources.
func (p *planner) changed(name string) bool {
	_, resizable := p.rec.Allocated[name]
	have, known := p.rec.Applied[name]
	return resizable && (!known || !equality.Semantic.DeepEqual(have, p.rec.Allocated.cgroup(name)))
}

// mustRestart reports whether a container takes what changed of its resources only at its start.
func (p *planner) mustRestart(c *corev1.Container) bool {
	have, known := p.rec.Applied[c.Name]
	if _, resizable := p.rec.Allocated[c.Name]; !known || !resizable {
		return false
	}
	want := p.rec.Allocated.cgroup(c.Name)
	return slices.ContainsFunc(c.ResizePolicy, func(policy corev1.ContainerResizePolicy) bool {
		same := func(a, b corev1.ResourceList) bool {
			return a.Name(policy.ResourceName, "").Equal(*b.Name(policy.ResourceName, ""))
		}
		return policy.RestartPolicy == corev1.RestartContainer && (!same(have.Requests, want.Requests) || !same(have.Limits, want.Limits))
	})
}

// resizeConditions are there only while a resize is under way.
func (p *planner) resizeConditions() []corev1.PodCondition {
	var out []corev1.PodCondition
	if why := p.resizing.pending; why != nil {
		out = append(out, corev1.PodCondition{Type: corev1.PodResizePending, Status: corev1.ConditionTrue, Reason: why.Reason, Message: why.Message})
	}
	if p.applying {
		c := corev1.PodCondition{Type: corev1.PodResizeInProgress, Status: corev1.ConditionTrue}
		if p.failure != nil {
			c.Reason, c.Message = corev1.PodReasonError, p.failure.Message
		}
		out = append(out, c)
	}
	return out
}

// Resized records what an action has brought about.
func (r *Record) Resized(a Action) {
	r.Around = a.Allocation
	for name := range a.Containers {
		r.Applied = r.Applied.With(name, a.Allocation)
	}
}
