package plan

import (
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"

	"shoal/runtime/engine"
)

// The kubelet's reasons for container and pod states.
const (
	ReasonImagePull       = "ErrImagePull"
	reasonImageBackOff    = "ImagePullBackOff"
	reasonImageNeverPull  = "ErrImageNeverPull"
	ReasonImageInvalid    = "InvalidImageName"
	ReasonImageInspect    = "ImageInspectError"
	ReasonImageMissing    = "ErrImageNotFound" // internal, never reported: an inspection found no image
	ReasonConfigError     = "CreateContainerConfigError"
	ReasonCreateError     = "CreateContainerError"
	ReasonRunError        = "RunContainerError"
	reasonStartError      = "StartError"
	ReasonPostStartFailed = "PostStartHookError"
	ReasonEvicted         = "Evicted"    // of a pod
	ReasonShutdown        = "Terminated" // of a pod, in a node shutdown
)

// pullErrorShown is how long a failed pull is reported as ErrImagePull before it becomes ImagePullBackOff.
const pullErrorShown = time.Second

// pullUnderWay is how long a retried pull must run before it is reported like a first pull. A registry that refuses does so sooner. A long download
// that is reported as a back-off would fail a rollout under shoal.io/on-failure.
const pullUnderWay = 10 * time.Second

// image returns the image for c, or emits the actions that get it. lastExit is when the previous attempt exited: the pull policy Always requires a
// pull after that.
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

// fetch inspects an image, and pulls it if it is missing. During the back-off after a failed pull it keeps inspecting, because a user may import the
// image, or another pod may pull it.
func (p *planner) fetch(inspect, pull Action) {
	inspected, ok := p.state.Failures[inspect.Key]
	if !ok || inspected.Reason != ReasonImageMissing {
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

// imageWaiting returns the waiting state of a container whose image is missing, or nil if the image is just being fetched.
func (p *planner) imageWaiting(c *corev1.Container) *corev1.ContainerStateWaiting {
	inspect, inspected := p.state.Failures[Key{Verb: InspectImage, Subject: c.Image}]
	if inspected && inspect.Reason == ReasonImageMissing && c.ImagePullPolicy == corev1.PullNever {
		message := fmt.Sprintf("Container image %q is not present with pull policy of Never", c.Image)
		p.eventOnce("never:"+c.Name, 1, FieldPath(p.pod, c.Name), corev1.EventTypeWarning, reasonImageNeverPull, message)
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
	if shown := f.At.Add(pullErrorShown); p.now.Before(shown) {
		p.wake(shown)
		return &corev1.ContainerStateWaiting{Reason: f.Reason, Message: f.Message}
	}
	message := fmt.Sprintf("Back-off pulling image %q: %s: %s", c.Image, f.Reason, f.Message)
	p.eventOnce("pull:"+c.Image, f.Count, FieldPath(p.pod, c.Name), corev1.EventTypeNormal, "BackOff",
		fmt.Sprintf("Back-off pulling image %q", c.Image))
	return &corev1.ContainerStateWaiting{Reason: reasonImageBackOff, Message: message}
}

// imageChangeGap bounds how long the gap between a container and its successor with a new image goes unreported.
const imageChangeGap = time.Second

// markImageChange marks the status as transient during that gap. The kubelet stops the container, pulls the image and starts the successor in one
// sync, and reports nothing in between. Upstream's conformance spec "the lifecycle of Pods and PodStatus" depends on that.
func (p *planner) markImageChange() {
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
