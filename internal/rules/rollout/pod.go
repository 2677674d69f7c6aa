package rollout

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"shoal/internal/rules/annotations"
	"shoal/internal/rules/exits"
)

const (
	// MaxExits is the number of exits of one container at which its rollout fails.
	MaxExits = 3
	// StartErrorGrace is how long an image or configuration error may last. A registry may recover, and a Secret may be applied a moment later.
	StartErrorGrace = 30 * time.Second
	// maxDetail bounds, in bytes, the runtime's or the container's own message in a cause.
	maxDetail = 300
)

// startErrors are the waiting reasons of a container that cannot be started.
var startErrors = []string{
	"ErrImagePull", "ImagePullBackOff", "ErrImageNeverPull", "InvalidImageName", "ImageInspectError",
	"CreateContainerConfigError", "CreateContainerError", "RunContainerError",
}

// Problem is a reason to fail the rollout of a pod's template.
type Problem struct {
	Pod, Container string
	// Fatal is true after [MaxExits] exits. Otherwise the container cannot start, which fails a rollout only after [StartErrorGrace].
	Fatal bool
	// Cause is one line that names the pod and the container.
	Cause string
}

// PodProblem returns the worst problem of a pod's containers, init containers and sidecars. Terminating pods have none.
func PodProblem(pod *corev1.Pod) (problem Problem, found bool) {
	if pod.DeletionTimestamp != nil {
		return Problem{}, false
	}
	for _, statuses := range [][]corev1.ContainerStatus{pod.Status.InitContainerStatuses, pod.Status.ContainerStatuses} {
		for i := range statuses {
			c := &statuses[i]
			if c.Ready { // it has recovered, or is an init container that completed
				continue
			}
			if end := c.State.Terminated; annotations.Exited(pod, c) &&
				(end.ExitCode != 0 || pod.Annotations[annotations.OnExit] == annotations.ExitStops || exits.WasInterrupted(pod)) {
				cause := fmt.Sprintf("container %s of pod %s exited with code %d and is not restarted%s",
					c.Name, pod.Name, end.ExitCode, detail(lastLine(end.Message)))
				if exits.WasInterrupted(pod) {
					cause = fmt.Sprintf("container %s of pod %s was interrupted and is not restarted", c.Name, pod.Name)
				}
				return Problem{Pod: pod.Name, Container: c.Name, Fatal: true, Cause: cause}, true
			}
			if n, last := countExits(c); n >= MaxExits {
				cause := fmt.Sprintf("container %s of pod %s exited %d times, last with code %d (%s)%s",
					c.Name, pod.Name, n, last.ExitCode, cmp.Or(last.Reason, "Error"), detail(lastLine(last.Message)))
				return Problem{Pod: pod.Name, Container: c.Name, Fatal: true, Cause: cause}, true
			}
			if w := c.State.Waiting; !found && w != nil && slices.Contains(startErrors, w.Reason) {
				cause := fmt.Sprintf("container %s of pod %s cannot start (%s)%s", c.Name, pod.Name, w.Reason, detail(w.Message))
				problem, found = Problem{Pod: pod.Name, Container: c.Name, Cause: cause}, true
			}
		}
	}
	return problem, found
}

// countExits counts a container's exits. A running container counts none: it may be the attempt that succeeds. Nor does a lost one.
func countExits(c *corev1.ContainerStatus) (int32, *corev1.ContainerStateTerminated) {
	last := c.State.Terminated
	if c.State.Waiting != nil {
		last = c.LastTerminationState.Terminated
	}
	if last == nil || WasLost(last) {
		return 0, nil
	}
	return c.RestartCount + 1, last
}

func lastLine(text string) string {
	text = strings.TrimSpace(text)
	return text[strings.LastIndexByte(text, '\n')+1:]
}

// detail makes a message safe to append to one line of a terminal.
func detail(text string) string {
	text = strings.Join(strings.FieldsFunc(text, func(r rune) bool { return r <= ' ' || r >= 0x7f && r <= 0x9f }), " ")
	if len(text) > maxDetail {
		text = text[:maxDetail] + "..."
	}
	if text == "" {
		return ""
	}
	return ": " + strings.ToValidUTF8(text, "")
}
