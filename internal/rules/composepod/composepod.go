// Package composepod defines the labels that mark the pods of a Compose project, and which of those pods must not run at once.
//
// The client writes the labels, and nodes and peers read them, so the package is pure and portable.
package composepod

import (
	"cmp"
	"time"

	corev1 "k8s.io/api/core/v1"

	"shoal/internal/writers"
)

// The labels, annotations and reasons of a Compose project's pods.
const (
	// ProjectLabel is on every object of a project, with the name of the release.
	ProjectLabel = "compose.shoal.io/project"
	// ServiceLabel is on the objects and pods of a service. OneOffLabel replaces it on a pod of `peer compose run`.
	ServiceLabel = "compose.shoal.io/service"
	OneOffLabel  = "compose.shoal.io/run"
	// OwnCommandAnnotation is "true" on a one-off pod that runs the own command of a service with a single replica.
	OwnCommandAnnotation = "compose.shoal.io/own-command"
	// OutputAnnotation is on a one-off pod whose client reads the first container's output through a pipe, so that a slow client blocks the
	// container. With OutputLogged, the log gets a copy.
	OutputAnnotation = "compose.shoal.io/output"
	OutputLogged     = "logged"
	OutputUnlogged   = "unlogged"

	// StartPeriodAnnotation has the start period of a service's health check. It is on the workload, whose pods inherit it when they are
	// created, so a change restarts nothing.
	StartPeriodAnnotation = "compose.shoal.io/start-period"
	// OverlapAnnotation is IfListening on a Deployment whose only replica runs beside its successor only if it listens on a port.
	OverlapAnnotation = "compose.shoal.io/overlap"
	IfListening       = "if-listening"
	// Listening is the condition by which a node says whether a replica has ever listened on a port that other pods can reach.
	Listening corev1.PodConditionType = "shoal.io/Listening"

	// PublicSuffix ends the name of the Service for a service's published ports.
	PublicSuffix = "-public"

	// ReasonVolumeInUse is the waiting reason of a container whose pod has a [Conflict] with a running pod.
	ReasonVolumeInUse = "VolumeInUse"
)

// Server returns the service whose own command a pod runs, or "" if there is none. That is a replica's service, or the service in whose place a
// one-off pod runs.
func Server(pod *corev1.Pod) string {
	return cmp.Or(pod.Labels[ServiceLabel], substituteFor(pod))
}

// ListenLimit is how long a new replica waits at most for its port. Its new version may be meant to listen on none.
const ListenLimit = time.Minute

// MayAwaitPort reports whether a container stays unready until it listens on a TCP port, if another replica of its service listens.
func MayAwaitPort(pod *corev1.Pod, c *corev1.Container) bool {
	return pod.Labels[ServiceLabel] != "" && c.Name == pod.Spec.Containers[0].Name && c.ReadinessProbe == nil
}

// AwaitsPort reports whether the status of a container shows that wait: it has started, and is not ready although it has no readiness probe.
func AwaitsPort(pod *corev1.Pod, status *corev1.ContainerStatus) bool {
	if len(pod.Spec.Containers) == 0 || status.Name != pod.Spec.Containers[0].Name {
		return false
	}
	started := status.State.Running != nil && status.Started != nil && *status.Started
	return started && !status.Ready && MayAwaitPort(pod, &pod.Spec.Containers[0])
}

// ReportsListening reports whether a pod gets the condition [Listening]. A node cannot see the sockets in a sandbox such as gVisor's.
func ReportsListening(pod *corev1.Pod) bool {
	return pod.Labels[ServiceLabel] != "" && pod.Spec.RestartPolicy == corev1.RestartPolicyAlways && !pod.Spec.HostNetwork &&
		pod.Spec.RuntimeClassName == nil
}

// MayListen reports whether a pod has listened on a port, or runs on a node that does not say.
func MayListen(pod *corev1.Pod) bool {
	for _, c := range pod.Status.Conditions {
		if c.Type == Listening {
			return c.Status != corev1.ConditionFalse
		}
	}
	return pod.Status.Phase == corev1.PodRunning
}

// IsPiped reports whether [OutputAnnotation] applies to a container.
func IsPiped(pod *corev1.Pod, container string) bool {
	return pod.Annotations[OutputAnnotation] != "" && pod.Spec.RestartPolicy == corev1.RestartPolicyNever &&
		len(pod.Spec.Containers) > 0 && pod.Spec.Containers[0].Name == container
}

func substituteFor(pod *corev1.Pod) string {
	if pod.Annotations[OwnCommandAnnotation] == "" {
		return ""
	}
	return pod.Labels[OneOffLabel]
}

// Conflict reports whether two pods of one namespace must not run at once: both run the same server on the same volume, and at least one is a
// one-off pod. Replicas overlap in a rolling update, and a one-off pod with another command runs beside its service.
func Conflict(a, b *corev1.Pod) bool {
	return Server(a) == Server(b) && cmp.Or(substituteFor(a), substituteFor(b)) != "" && writers.Overlap(writers.Of(&a.Spec), writers.Of(&b.Spec))
}
