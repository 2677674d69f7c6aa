package plan

import (
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"shoal/internal/rules/annotations"
	"shoal/runtime/engine"
)

// UlimitRange has a node's bounds for one ulimit.
type UlimitRange struct {
	// Inherited is the hard limit that containers inherit from the peer. Highest is the most that the kernel lets the peer set.
	Inherited, Highest uint64
}

// UlimitsOf returns the ulimits that a pod requests, lowered to what a container with this security context may have, and a message for each lowered
// limit. node has the bounds by resource name; a resource that it lacks is not bounded.
//
// The annotation is open to every tenant, so it must give no power over the node: real-time priorities starve other pods, and the kernel counts
// signals and message queues per user ID across all pods. So a hard limit rises above the inherited one only for a container that could raise it
// itself, with CAP_SYS_RESOURCE. Pod Security restricts that capability.
//
// memlock is the exception, because search engines need it to be unlimited. Locked memory is charged to the container's cgroup, and pods do not swap,
// so locking takes nothing from others. The buffers of perf_event_open are not charged, but the default seccomp profile blocks that call.
func UlimitsOf(pod *corev1.Pod, security engine.Security, node map[string]UlimitRange) (limits []engine.Ulimit, lowered []string) {
	wanted, _ := annotations.UlimitsOf(pod.Annotations) // the API has warned about the invalid entries
	hasCapability := security.Privileged || slices.Contains(security.AddCaps, "SYS_RESOURCE") || slices.Contains(security.AddCaps, "ALL")
	mayRaise := hasCapability && (pod.Spec.HostUsers == nil || *pod.Spec.HostUsers)
	for _, want := range wanted {
		bounds, known := node[want.Name]
		ceiling, reason := bounds.Highest, "the node allows no more"
		if !mayRaise && bounds.Inherited < bounds.Highest && (want.Name != "memlock" || security.Seccomp != defaultSeccomp) {
			ceiling = bounds.Inherited
			reason = "more than the node's own limit needs the capability SYS_RESOURCE"
		}
		if known && want.Hard > ceiling {
			lowered = append(lowered, fmt.Sprintf("The ulimit %s was lowered to %d: %s", want, ceiling, reason))
			want.Soft = min(want.Soft, ceiling)
			want.Hard = ceiling
		}
		limits = append(limits, engine.Ulimit(want))
	}
	return limits, lowered
}
