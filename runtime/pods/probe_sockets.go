package pods

import (
	"fmt"
	"net/netip"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"shoal/internal/rules/probing"
	"shoal/runtime/engine"
	"shoal/runtime/plan"
)

// addSockets adds the pod's listening sockets to a probe's failure, and says so if the probed port is open only on loopback.
func (w *worker) addSockets(failure error, pod *corev1.Pod, containerID string, c *corev1.Container, probe *corev1.Probe) error {
	if w.host.cfg.Listeners == nil {
		return failure
	}
	listeners, _ := w.host.cfg.Listeners(w.pidOf(containerID)) // a container that has exited has none
	port := plan.ProbedPort(c, probe)
	probed := slices.DeleteFunc(slices.Clone(listeners), func(l netip.AddrPort) bool { return int(l.Port()) != port })
	if len(probed) > 0 && !slices.ContainsFunc(probed, func(l netip.AddrPort) bool { return !l.Addr().IsLoopback() }) {
		failure = fmt.Errorf("%w; %s (%s) instead of 0.0.0.0:%d", failure, plan.LoopbackOnly, probed[0], port)
	}
	if len(listeners) == 0 || pod.Spec.HostNetwork { // the other sockets on the host's network are not the pod's
		return failure
	}
	return fmt.Errorf("%w; %s", failure, probing.DescribeSockets(listeners))
}

// pidOf returns 0 if the container has no process.
func (w *worker) pidOf(containerID string) int {
	w.mu.Lock()
	defer w.mu.Unlock()
	if i := slices.IndexFunc(w.state.Containers, func(s engine.ContainerState) bool { return s.ID == containerID }); i >= 0 {
		return w.state.Containers[i].PID
	}
	return 0
}
