package plan

import (
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"

	"shoal/runtime/engine"
)

// Reasons of waiting containers, as users know them from the kubelet.
const (
	ReasonImagePull       = "ErrImagePull"
	reasonImageBackOff    = "ImagePullBackOff"
	reasonImageNeverPull  = "ErrImageNeverPull"
	ReasonImageInvalid    = "InvalidImageName"
	ReasonImageInspect    = "ImageInspectError"
	ReasonImageMissing    = "ErrImageNotFound" // ours: looked and not there; never shown
	ReasonConfigError     = "CreateContainerConfigError"
	ReasonCreateError     = "CreateContainerError"
	ReasonRunError        = "RunContainerError"
	reasonStartError      = "StartError"
	ReasonPostStartFailed = "PostStartHookError"
	ReasonEvicted         = "Evicted"    // of a pod
	ReasonShutdown        = "Terminated" // of a pod, with its host
)

// pullShown is how long a failed pull is shown as ErrImagePull before it is shown as back-off.
const pullShown = time.Second

// pullUnderWay is how long a repeated pull must have run to be shown as a first pull is. Registries refuse sooner. Were a long download shown as
// back-off, it would fail a rollout under shoal.io/on-failure.
const pullUnderWay = 10 * time.Second

// image returns the image to run c from, or asks for what is needed to have it. lastExit is when the attempt before ended, for Always.
func (p *planner) image(c *corev1.Container, lastExit time.Time) (engine.Image, bool) {
	fact, known := p.state.Images[c.Image]
	inspect, pull := Key{Verb: InspectImage, Subject: c.Image}, Key{Verb: PullImage, Subject: c.Image}
	switch c.ImagePullPolicy {
	case corev1.PullAlways:
		if known && fact.Pulled && !fact.At.Before(lastExit) {
			return fact.Image, true
		}
		p.try(Action{Key: pull, Container: c.Name})
		return engine.Image{}, false
	case corev1.PullNever:
		if known {
			return fact.Image, true
		}
		p.try(Action{Key: inspect, Container: c.Name})
		return engine.Image{}, false
	}
	if known {
		return fact.Image, true
	}
	p.fetch(Action{Key: inspect, Container: c.Name}, Action{Key: pull, Container: c.Name})
	return engine.Image{}, false
}

// fetch looks for an image and pulls it when it is not there. After a failed pull it keeps looking while it waits for the next one:
// somebody may have imported the image, or another pod's pull brought it.
func (p *planner) fetch(inspect, pull Action) {
	looked, ok := p.state.Failures[inspect.Key]
	if !ok || looked.Reason != ReasonImageMissing {
		p.try(inspect)
		return
	}
	if _, failed := p.state.Failures[pull.Key]; failed && !p.pending(pull.Key) {
		p.try(inspect)
	}
	if !p.pending(inspect.Key) {
		p.try(pull)
	}
}

// imageWaiting explains why the image of c is not there; nil when it is merely on its way.
func (p *planner) imageWaiting(c *corev1.Container) *corev1.ContainerStateWaiting {
	inspect, inspected := p.state.Failures[Key{Verb: InspectImage, Subject: c.Image}]
	if inspected && inspect.Reason == ReasonImageMissing && c.ImagePullPolicy == corev1.PullNever {
		message := fmt.Sprintf("Container image %q is not present with pull policy of Never", c.Image)
		p.noticeOnce("never:"+c.Name, 1, FieldPath(p.pod, c.Name), corev1.EventTypeWarning, reasonImageNeverPull, message)
		return &corev1.ContainerStateWaiting{Reason: reasonImageNeverPull, Message: message}
	}
	if inspected && inspect.Reason != ReasonImageMissing && c.ImagePullPolicy != corev1.PullAlways {
		return &corev1.ContainerStateWaiting{Reason: inspect.Reason, Message: inspect.Message}
	}
	f, failed := p.state.Failures[Key{Verb: PullImage, Subject: c.Image}]
	if !failed {
		return nil
	}
	if f.Reason != ReasonImagePull {
		return &corev1.ContainerStateWaiting{Reason: f.Reason, Message: f.Message}
	}
	if p.pending(Key{Verb: PullImage, Subject: c.Image}) {
		underWay := retryAt(PullImage, f).Add(pullUnderWay)
		if !p.now.Before(underWay) {
			return nil
		}
		p.wake(underWay)
	}
	if shown := f.At.Add(pullShown); p.now.Before(shown) {
		p.wake(shown)
		return &corev1.ContainerStateWaiting{Reason: f.Reason, Message: f.Message}
	}
	message := fmt.Sprintf("Back-off pulling image %q: %s: %s", c.Image, f.Reason, f.Message)
	p.noticeOnce("pull:"+c.Image, f.Count, FieldPath(p.pod, c.Name), corev1.EventTypeNormal, "BackOff",
		fmt.Sprintf("Back-off pulling image %q", c.Image))
	return &corev1.ContainerStateWaiting{Reason: reasonImageBackOff, Message: message}
}

// imageChangeGap bounds how long the gap between a container and its successor with a new image goes unreported.
const imageChangeGap = time.Second

// noteImageChange marks the status as transient during that gap. The kubelet stops the container, pulls the image and starts the successor in
// one sync, and reports nothing in between. Upstream's conformance spec "the lifecycle of Pods and PodStatus" depends on that.
func (p *planner) noteImageChange() {
	for i := range p.state.Containers {
		old := &p.state.Containers[i]
		c := FindContainer(p.pod, old.Name)
		if c == nil || old.Status != engine.StatusExited || old.Image == c.Image || p.waiting[c.Name] != nil {
			continue
		}
		latest := p.latest[c.Name]
		started := latest.ID != old.ID && latest.Status != engine.StatusCreated
		if until := old.FinishedAt.Add(imageChangeGap); !started && p.now.Before(until) {
			p.out.Transient = true
			p.wake(until)
		}
	}
}
