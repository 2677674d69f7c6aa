package pods

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"shoal/internal/rules/composepod"
	"shoal/internal/sleep"
	"shoal/runtime/engine"
	"shoal/runtime/plan"
)

// Most Compose services have neither a health check nor a declared port. A new replica would get requests as soon as its process exists, and
// refuse them. So it stays unready until it listens, if another replica listens. A replica of a worker does not wait.
const (
	listenPoll = 100 * time.Millisecond
	// askTimeout limits the request to other nodes, which may be down.
	askTimeout = 2 * time.Second
)

// ServiceListens reports whether a pod of a Compose service listens on a TCP port on this node.
func (a *Agent) ServiceListens(service types.NamespacedName) bool { return a.serviceListens(service) }

func (h *host) serviceListens(service types.NamespacedName) bool {
	return slices.ContainsFunc(h.siblings(), func(w *worker) bool {
		w.mu.Lock()
		pod := w.pod
		w.mu.Unlock()
		return composeServiceOf(pod) == service && w.listens()
	})
}

func composeServiceOf(pod *corev1.Pod) types.NamespacedName {
	return types.NamespacedName{Namespace: pod.Namespace, Name: pod.Labels[composepod.ServiceLabel]}
}

// listens reports whether the pod has a listening TCP socket that other pods can reach.
func (w *worker) listens() bool {
	w.mu.Lock()
	containers := slices.Clone(w.state.Containers)
	w.mu.Unlock()
	running := slices.IndexFunc(containers, func(c engine.ContainerState) bool { return c.Status == engine.StatusRunning })
	if running < 0 || w.host.cfg.Listeners == nil {
		return false
	}
	listeners, _ := w.host.cfg.Listeners(containers[running].PID) // a container that has exited has none
	return slices.ContainsFunc(listeners, func(l netip.AddrPort) bool { return !l.Addr().IsLoopback() })
}

// expectPort keeps a container that is about to start unready, if it is a Compose replica without a readiness probe that joins others.
func (w *worker) expectPort(pod *corev1.Pod, c *corev1.Container, containerID string) {
	if !composepod.MayAwaitPort(pod, c) {
		return
	}
	service := composeServiceOf(pod)
	if w.host.cfg.ServedElsewhere(service) || w.host.serviceListens(service) {
		w.update(func(s *plan.PodState) { s.AwaitsPort = containerID })
	}
}

// awaitPort ends the wait that expectPort began.
func (w *worker) awaitPort(ctx context.Context, pod *corev1.Pod, target plan.ProbeTarget) {
	service := composeServiceOf(pod)
	asking, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	server := w.host.serviceListens(service) || w.host.cfg.ListensElsewhere(asking, service)
	for server && !w.listens() && time.Since(target.StartedAt) < composepod.ListenLimit && ctx.Err() == nil {
		_ = sleep.For(ctx, listenPoll) // the loop's condition checks the context
	}
	if ctx.Err() != nil {
		return
	}
	if server && !w.listens() {
		message := fmt.Sprintf("The container listens on no TCP port after %s, although another replica did. It counts as ready now",
			composepod.ListenLimit)
		w.warn(pod, plan.FieldPath(pod, target.Container), "NotListening", message)
	}
	w.update(func(s *plan.PodState) {
		if s.AwaitsPort == target.ContainerID {
			s.AwaitsPort = ""
		}
	})
}

// workerPoll is the longest pause between two looks at a replica that has not listened. A worker is looked at for as long as it runs.
const workerPoll = 30 * time.Second

// noteListening waits until a replica listens on a port. Its pauses grow with the container's age. An engine without processes has no workers.
func (w *worker) noteListening(ctx context.Context, target plan.ProbeTarget) {
	for serves := w.host.cfg.Serves; serves != nil && !serves(w.pidOf(target.ContainerID), false); {
		if sleep.For(ctx, min(max(time.Since(target.StartedAt)/4, listenPoll), workerPoll)) != nil {
			return
		}
	}
	w.update(func(s *plan.PodState) { s.Listened = true })
}
