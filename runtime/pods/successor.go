package pods

import (
	"fmt"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"shoal/internal/rules/composepod"
	"shoal/internal/rules/fencing"
	"shoal/internal/writers"
)

// replaced returns a deleted pod on this node that still writes where this pod is about to write, or nil. A frozen container counts as running.
//
// Only deleted pods are waited for, and those stop within their grace period. So a rolling update, whose old pod is deleted only when the new
// one is ready, cannot deadlock.
func (w *worker) replaced() *corev1.Pod {
	w.mu.Lock()
	pod := w.pod
	first := w.state.Bound && !w.state.Removed && len(w.state.Containers) == 0 && !w.active()
	multiWriter := w.classified == fencing.Stateless && !fencing.IsOnlyWriter(pod) // all its claims are ReadWriteMany
	w.mu.Unlock()
	if !first || pod.DeletionTimestamp != nil {
		return nil
	}
	targets := slices.DeleteFunc(writers.Of(&pod.Spec), func(t writers.Target) bool { return multiWriter && t.Claim != "" })
	if len(targets) == 0 {
		return nil
	}
	deleted, staying := w.otherWriters(pod.Namespace, targets)
	// Replicas that share a volume write side by side anyway. Waiting would add each grace period to their rollout.
	if staying[controllerOf(pod)] {
		return nil
	}
	for _, old := range deleted {
		if !staying[controllerOf(old)] {
			return old
		}
	}
	return nil
}

// otherWriters returns the running pods that write to one of the targets: those that are deleted, and the controllers of the others.
func (w *worker) otherWriters(namespace string, targets []writers.Target) (deleted []*corev1.Pod, staying map[types.UID]bool) {
	staying = map[types.UID]bool{}
	for _, other := range w.host.siblings() {
		other.mu.Lock()
		pod := other.pod
		running := other != w && other.active()
		// A pod restored from a checkpoint may have been deleted meanwhile.
		leaving := other.state.Removed || other.unconfirmed || pod.DeletionTimestamp != nil
		other.mu.Unlock()
		switch {
		case !running || pod.Namespace != namespace || !writers.Overlap(targets, writers.Of(&pod.Spec)):
		case leaving:
			deleted = append(deleted, pod)
		default:
			staying[controllerOf(pod)] = true
		}
	}
	slices.SortFunc(deleted, func(a, b *corev1.Pod) int { return strings.Compare(a.Name, b.Name) }) // each new predecessor is an event
	return deleted, staying
}

// noteSuccessor marks a deleted Compose replica as superseded if other pods take over its requests: a successor on this node, or any
// ready replica on another node. Compose has no preStop hook with which the replica could outlast its endpoint.
func (w *worker) noteSuccessor() {
	w.mu.Lock()
	pod := w.pod
	w.mu.Unlock()
	service := pod.Labels[composepod.ServiceLabel]
	if service == "" || pod.DeletionTimestamp == nil {
		return
	}
	found := slices.ContainsFunc(w.host.siblings(), func(other *worker) bool {
		other.mu.Lock()
		defer other.mu.Unlock()
		next := other.pod
		return other.active() && next.DeletionTimestamp == nil && next.Namespace == pod.Namespace &&
			next.Labels[composepod.ServiceLabel] == service && controllerOf(next) != controllerOf(pod)
	})
	found = found || w.host.cfg.ServedElsewhere(composeServiceOf(pod))
	w.mu.Lock()
	defer w.mu.Unlock()
	w.state.Superseded = w.state.Superseded || found
}

// controllerOf returns the pod's own UID if it has no controller.
func controllerOf(pod *corev1.Pod) types.UID {
	if owner := metav1.GetControllerOfNoCopy(pod); owner != nil && owner.UID != "" {
		return owner.UID
	}
	return pod.UID
}

// rivalPoll is how often a pod checks whether its rival has stopped. That may take hours.
const rivalPoll = time.Second

// lockServer serializes the planning of a Compose service's pods. Otherwise two of them could each find no rival, and both start.
func (w *worker) lockServer() (unlock func()) {
	w.mu.Lock()
	pod := w.pod
	w.mu.Unlock()
	service := composepod.Server(pod)
	if service == "" || len(writers.Of(&pod.Spec)) == 0 {
		return func() {}
	}
	key := pod.Namespace + "/" + service
	w.host.servers.LockKey(key)
	return func() { _ = w.host.servers.UnlockKey(key) } // the hashed implementation returns no error
}

// rival returns a running pod on this node that excludes this one, or nil: a one-off pod that runs in place of this pod's service, or the
// reverse. The pod that started first keeps the volume, so the wait also covers the restart of a container.
func (w *worker) rival() *corev1.Pod {
	w.mu.Lock()
	pod := w.pod
	w.mu.Unlock()
	if composepod.Server(pod) == "" {
		return nil
	}
	for _, other := range w.host.siblings() {
		other.mu.Lock()
		candidate := other.pod
		running := other != w && other.active()
		other.mu.Unlock()
		if running && candidate.Namespace == pod.Namespace && composepod.Conflict(pod, candidate) {
			return candidate
		}
	}
	return nil
}

// describeRival returns "" for nil.
func describeRival(rival *corev1.Pod) string {
	if rival == nil {
		return ""
	}
	service := composepod.Server(rival)
	if rival.Labels[composepod.OneOffLabel] == "" {
		return fmt.Sprintf("pod %s runs the service %s on the same volume", rival.Name, service)
	}
	return fmt.Sprintf("the one-off pod %s runs %s on the same volume: end it with `peer delete pod -n %s %[1]s`",
		rival.Name, service, rival.Namespace)
}
