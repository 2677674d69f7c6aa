package plan

import (
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"

	"shoal/runtime/engine"
)

// ResizeRetryInterval is how often a resize that the node has not granted is retried.
const ResizeRetryInterval = 10 * time.Second

// DeclaredFeatures are the features in the Node's status, sorted. The API accepts a request that needs one only if the node declares it.
var DeclaredFeatures = []string{"InPlacePodLevelResourcesVerticalScaling", "InPlacePodVerticalScalingInitContainers",
	"RestartAllContainersOnContainerExits"}

// resize plans an in-place resize: the node grants the new resources, then the cgroups change, and containers restart if their resizePolicy requires
// it.
// https://kubernetes.io/docs/tasks/configure-pod-container/resize-container-resources/
func (p *planner) resize() {
	p.allocate()
	if p.state.Sandbox == nil {
		return // a new sandbox is created with the allocated resources
	}
	ids := map[string]string{}
	for _, c := range allContainers(p.pod) {
		cur := p.latest[c.Name]
		if !p.needsResize(c.Name) || cur == nil || cur.Status != engine.StatusRunning ||
			p.state.InFlight[Key{Verb: StartContainer, Subject: c.Name}] {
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
	podCgroupDiffers := !p.rec.Around.Equal(p.rec.Allocated)
	p.applying = p.applying || podCgroupDiffers && p.rec.Around != nil
	key := Key{Verb: ResizePod}
	if len(ids) > 0 || podCgroupDiffers {
		if f, failed := p.state.Failures[key]; failed {
			p.applying, p.failure = true, &f
		}
		p.try(Action{Key: key, Containers: ids, Allocation: p.rec.Allocated})
	}
	if !p.applying && FindCondition(p.rec.Status.Conditions, corev1.PodResizeInProgress) != nil {
		p.event("", corev1.EventTypeNormal, "ResizeCompleted", "Pod resize completed: "+ResizeSummary(p.rec.Allocated.Of(p.pod), ""))
	}
}

// allocate adopts the resources in the spec if the node grants them.
func (p *planner) allocate() {
	want := AllocationOf(p.pod)
	if p.rec.Allocated == nil {
		// The pod is new, or its checkpoint is lost or has no allocation. The values of existing cgroups are then known only if the spec
		// has never changed.
		p.rec.Allocated = want
		if p.state.Sandbox == nil || p.pod.Generation <= 1 {
			p.rec.Applied, p.rec.Around = want.cgroups(), want
		}
	}
	if want.Equal(p.rec.Allocated) {
		return
	}
	if why := p.state.ResizeVerdict; why.Reason != "" {
		p.resizing.pending = &why
		p.wake(p.now.Add(ResizeRetryInterval))
		if before := FindCondition(p.rec.Status.Conditions, corev1.PodResizePending); before == nil || before.Reason != why.Reason ||
			before.ObservedGeneration != p.pod.Generation {
			p.event("", corev1.EventTypeWarning, "Resize"+why.Reason, "Pod resize "+why.Reason+": "+ResizeSummary(p.pod, why.Message))
		}
		return
	}
	p.rec.Allocated = want
	for _, c := range allContainers(p.pod) {
		if cur := p.latest[c.Name]; cur == nil || cur.Status != engine.StatusRunning {
			p.rec.Applied = p.rec.Applied.With(c.Name, want) // its next attempt starts with them
		}
	}
	p.event("", corev1.EventTypeNormal, "ResizeStarted", "Pod resize started: "+ResizeSummary(p.pod, ""))
}

// needsResize reports whether a container's applied resources are unknown, or differ from its allocation. Ephemeral containers have no resources.
func (p *planner) needsResize(name string) bool {
	_, resizable := p.rec.Allocated[name]
	have, known := p.rec.Applied[name]
	return resizable && (!known || !equality.Semantic.DeepEqual(have, p.rec.Allocated.cgroup(name)))
}

// mustRestart reports whether a changed resource has the resize policy RestartContainer.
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

// resizeConditions returns PodResizePending and PodResizeInProgress, which exist only during a resize.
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

// Resized records that a ResizePod action has succeeded.
func (r *Record) Resized(a Action) {
	r.Around = a.Allocation
	for name := range a.Containers {
		r.Applied = r.Applied.With(name, a.Allocation)
	}
}
