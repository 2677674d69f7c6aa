package plan

import (
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/intstr"
)

// ProbeKind is the type of a container probe.
type ProbeKind string

// The kinds of probes.
const (
	StartupProbe   ProbeKind = "Startup"
	LivenessProbe  ProbeKind = "Liveness"
	ReadinessProbe ProbeKind = "Readiness"
	// PortProbe is in no spec. It runs while the container is PodState.AwaitsPort.
	PortProbe ProbeKind = "Port"
	// ListenProbe is in no spec. It runs in a Compose replica until that has listened on a port.
	ListenProbe ProbeKind = "Listen"
)

// LoopbackOnly is in the event of a failed probe if the probed port is open only on a loopback address.
const LoopbackOnly = "the process listens only on loopback"

// ProbeResult is a probe's result after its success and failure thresholds are applied.
type ProbeResult int

// ProbeUnknown means that no threshold has been reached yet. The container then counts as alive, but not as started or ready.
const (
	ProbeUnknown ProbeResult = iota
	ProbeSuccess
	ProbeFailure
)

// ProbeResults has the probe results of one container.
type ProbeResults struct{ Startup, Liveness, Readiness ProbeResult }

// Set records a result.
func (r *ProbeResults) Set(kind ProbeKind, result ProbeResult) {
	switch kind {
	case StartupProbe:
		r.Startup = result
	case LivenessProbe:
		r.Liveness = result
	case ReadinessProbe:
		r.Readiness = result
	}
}

// ProbeOf returns a container's probe of a kind, or nil.
func ProbeOf(c *corev1.Container, kind ProbeKind) *corev1.Probe {
	switch kind {
	case StartupProbe:
		return c.StartupProbe
	case LivenessProbe:
		return c.LivenessProbe
	case ReadinessProbe:
		return c.ReadinessProbe
	}
	return nil
}

// Of returns the result of one kind of probe.
func (r ProbeResults) Of(kind ProbeKind) ProbeResult {
	switch kind {
	case StartupProbe:
		return r.Startup
	case LivenessProbe:
		return r.Liveness
	}
	return r.Readiness
}

// ProbedPort is the port of the pod's address to which a probe connects, or 0.
func ProbedPort(c *corev1.Container, probe *corev1.Probe) int {
	var port intstr.IntOrString
	switch {
	case probe.HTTPGet != nil && probe.HTTPGet.Host == "":
		port = probe.HTTPGet.Port
	case probe.TCPSocket != nil && probe.TCPSocket.Host == "":
		port = probe.TCPSocket.Port
	case probe.GRPC != nil:
		return int(probe.GRPC.Port)
	}
	for _, declared := range c.Ports {
		if port.Type == intstr.String && declared.Name == port.StrVal {
			return int(declared.ContainerPort)
		}
	}
	return port.IntValue()
}
