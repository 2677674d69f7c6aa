// Package composepod defines the labels that mark the pods of a Compose project, and which of those pods must not run at once.
//
// The client writes the labels, and nodes and peers read them, so the package is pure and portable.
package composepod

import (
	"cmp"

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

	// ReasonVolumeInUse is the waiting reason of a container whose pod has a [Conflict] with a running pod.
	ReasonVolumeInUse = "VolumeInUse"
)

// Server returns the service whose own command a pod runs, or "" if there is none. That is a replica's service, or the service in whose place a
// one-off pod runs.
func Server(pod *corev1.Pod) string {
	return cmp.Or(pod.Labels[ServiceLabel], substituteFor(pod))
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
