package pods

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"shoal/internal/rules/fencing"
	"shoal/runtime/engine"
	"shoal/runtime/plan"
)

// worker runs one pod. Every event (a new object, an exit, an action's result, a probe's verdict) changes the state under mu and
// wakes the loop. Only the loop plans, so the plans of one pod are serialized and see all earlier events.
type worker struct {
	host *host
	uid  types.UID
	wake chan struct{}

	mu            sync.Mutex
	pod           *corev1.Pod // never nil; read-only
	next          *corev1.Pod // set if the pod was bound again during its removal; a new worker follows
	state         plan.PodState
	reservedUntil time.Time // while not bound
	refreshAt     time.Time // volumes
	launched      bool      // guarded by agent.mu
	fence         fence
	classified    fencing.Policy // not yet in effect; see applyFence
	claimsRead    bool           // classify has read the claims in this process
	exemption     exemption
	thawedAt      time.Time // when the last freeze for the node lease ended
	unconfirmed   bool      // restored from a checkpoint, and not seen in the cluster since
	awaited       types.UID // the predecessor that was last reported
	cancels       map[plan.Key]context.CancelFunc
	changedAt     map[string]time.Time // by container ID: when observe last updated its state
	saved         *corev1.Pod          // as in the checkpoint
	savedRecord   plan.Record
	saveAt        time.Time        // when deferred changes are written; zero without any
	logged        corev1.PodStatus // as in the exit log
	logging       chan struct{}    // closed when logged is durable; nil before the first exit
	report        reporter
	timer         startTimer
	probes        map[probeKey]context.CancelFunc
	etc           sync.Mutex // serialises writing the pod's /etc files
	tasks         sync.WaitGroup
}

func newWorker(h *host, pod *corev1.Pod, f fence) *worker {
	w := &worker{
		host: h, uid: pod.UID, pod: pod, wake: make(chan struct{}, 1), fence: f, timer: startTimer{seen: time.Now()},
		cancels: map[plan.Key]context.CancelFunc{}, changedAt: map[string]time.Time{}, probes: map[probeKey]context.CancelFunc{},
		state: plan.PodState{
			HostIPs: h.cfg.HostIPs, Messages: map[string]string{}, Images: map[string]plan.ImageFact{}, Probes: map[string]plan.ProbeResults{},
			Hooked: map[string]bool{}, PreStopped: map[string]bool{}, InFlight: map[plan.Key]bool{}, Failures: map[plan.Key]plan.Failure{},
		},
	}
	return w
}

// update changes the worker's state and wakes the loop.
func (w *worker) update(f func(s *plan.PodState)) {
	w.mu.Lock()
	f(&w.state)
	w.mu.Unlock()
	w.poke()
}

func (w *worker) poke() {
	select {
	case w.wake <- struct{}{}:
	default:
	}
}

// bind records the pod's latest object. If the pod is being removed, the removal finishes first, and a new worker starts it again.
func (w *worker) bind(pod *corev1.Pod) {
	w.update(func(s *plan.PodState) {
		if s.Removed {
			w.next = pod
			return
		}
		if !s.Bound {
			w.host.exits.take(w.uid, &s.Record)
		}
		w.pod = pod
		s.Bound = true
		w.unconfirmed = false
		w.report.observeStored(&pod.Status)
	})
}

func (w *worker) remove() {
	w.update(func(s *plan.PodState) {
		w.next = nil
		s.Removed = s.Removed || s.Bound
	})
}

// retryDeferredResize wakes the worker if its pod has a deferred resize, because capacity may have become free.
func (w *worker) retryDeferredResize() {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.state.ResizeVerdict.Reason == corev1.PodReasonDeferred {
		w.poke()
	}
}

func (w *worker) setFence(f fence) { w.update(func(*plan.PodState) { w.fence = f }) }

// fencedAndRunning reports whether a pod that matches the fence still has, or may yet get, a container that runs and is not frozen.
func (w *worker) fencedAndRunning() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.selected() && w.active() && (!w.fence.freezes || w.state.FrozenSince.IsZero())
}

// active reports whether a container is running, frozen or being started; mu is held.
func (w *worker) active() bool { return w.state.Active() }

// restore applies the record of a checkpoint, unless bind has found a newer one in the exit log.
func (w *worker) restore(r plan.Record) {
	w.update(func(s *plan.PodState) {
		if knowsExits(&r.Status, &s.Record.Status) {
			r.Launched = r.Launched || s.Record.Launched
			s.Record = r
		}
	})
}

// adopt takes over a running pod. Containers that the earlier agent reported as started or ready stay so until a probe fails.
func (w *worker) adopt(found podInventory, ips []netip.Addr) {
	w.update(func(s *plan.PodState) {
		s.Sandbox = found.sandbox
		s.Containers = found.containers
		s.IPs = ips
		if found.sandbox == nil {
			s.IPs = nil // without its namespace, the network must be attached again
		}
		reported := map[string]corev1.ContainerStatus{}
		for _, list := range [][]corev1.ContainerStatus{s.Record.Status.InitContainerStatuses, s.Record.Status.ContainerStatuses} {
			for _, c := range list {
				reported[c.ContainerID] = c
			}
		}
		for _, c := range found.containers {
			was, known := reported[plan.ContainerIDPrefix+c.ID]
			s.Hooked[c.ID] = true
			results := plan.ProbeResults{}
			if known && was.Started != nil && *was.Started {
				results.Startup = plan.ProbeSuccess
			}
			if known && was.Ready {
				results.Readiness = plan.ProbeSuccess
			}
			s.Probes[c.ID] = results
			if c.Status == engine.StatusExited {
				s.Messages[c.ID] = terminationMessage(plan.FindContainer(w.pod, c.Name), &c)
			}
		}
	})
}

// observe records a container's state from an event or from an action's result.
func (w *worker) observe(c engine.ContainerState) {
	var message string
	if c.Status == engine.StatusExited {
		w.mu.Lock()
		pod := w.pod
		removed := w.state.Removed
		w.mu.Unlock()
		message = terminationMessage(plan.FindContainer(pod, c.Name), &c)
		w.host.archiveExit(pod, c, removed)
	}
	w.update(func(s *plan.PodState) {
		w.changedAt[c.ID] = time.Now()
		if message != "" {
			s.Messages[c.ID] = message
		}
		s.Containers = plan.UpsertContainer(s.Containers, c)
	})
}

// compare reconciles the state with the result of a List call that began at listedAt. Containers that changed since then are
// skipped.
func (w *worker) compare(found podInventory, listedAt time.Time) {
	var ended []engine.ContainerState
	w.update(func(s *plan.PodState) {
		if len(s.InFlight) > 0 {
			return // the actions in flight will report newer state
		}
		have := map[string]bool{}
		for _, c := range found.containers {
			have[c.ID] = true
			if w.changedAt[c.ID].Before(listedAt) {
				ended = append(ended, c)
			}
		}
		s.Containers = slices.DeleteFunc(slices.Clone(s.Containers), func(c engine.ContainerState) bool {
			return !have[c.ID] && w.changedAt[c.ID].Before(listedAt)
		})
		if found.sandbox == nil && s.Sandbox != nil && s.Sandbox.CreatedAt.Before(listedAt) {
			s.Sandbox, s.IPs = nil, nil
		}
	})
	for _, c := range ended {
		w.observe(c)
	}
}

// container returns the running container of a name.
func (w *worker) container(name string) (engine.ContainerState, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	cur := plan.Latest(w.state.Containers)[name]
	switch {
	case cur == nil:
		return engine.ContainerState{}, fmt.Errorf("container %q: %w", name, engine.ErrNotFound)
	case cur.Status != engine.StatusRunning:
		return *cur, fmt.Errorf("container %q: %w", name, engine.ErrNotRunning)
	}
	return *cur, nil
}

// snapshot returns a copy of the pod with its current status, or nil while the pod is only reserved.
func (w *worker) snapshot() *corev1.Pod {
	w.mu.Lock()
	defer w.mu.Unlock()
	if !w.state.Bound {
		return nil
	}
	return w.withStatus()
}

// withStatus is a copy of the pod with the status last planned; mu is held.
func (w *worker) withStatus() *corev1.Pod {
	pod := w.pod.DeepCopy()
	if w.state.Record.Status.Phase != "" {
		pod.Status = *w.state.Record.Status.DeepCopy()
	}
	return pod
}

// refreshIfUses refreshes volumes when the pod's spec names the object.
func (w *worker) refreshIfUses(kind, namespace, name string) {
	w.refreshIf(func(pod *corev1.Pod) bool { return pod.Namespace == namespace && usesObject(pod, kind, name) })
}

func (w *worker) refreshIf(concerned func(*corev1.Pod) bool) {
	w.mu.Lock()
	uses := w.state.Volumes && concerned(w.pod)
	if uses {
		w.refreshAt = time.Now()
	}
	w.mu.Unlock()
	if uses {
		w.poke()
	}
}

// usesObject reports whether a volume of the pod is made from a ConfigMap or Secret.
func usesObject(pod *corev1.Pod, kind, name string) bool {
	for _, v := range pod.Spec.Volumes {
		switch {
		case v.ConfigMap != nil && kind == "ConfigMap" && v.ConfigMap.Name == name,
			v.Secret != nil && kind == "Secret" && v.Secret.SecretName == name:
			return true
		case v.Projected != nil:
			for _, s := range v.Projected.Sources {
				if s.ConfigMap != nil && kind == "ConfigMap" && s.ConfigMap.Name == name || s.Secret != nil && kind == "Secret" &&
					s.Secret.Name == name {
					return true
				}
			}
		}
	}
	return false
}

// reporter writes the latest status of one pod: only after a change, one write at a time, and with retries. The worker's mu guards
// it.
type reporter struct {
	sent   *corev1.PodStatus // the last status that was written successfully
	want   *corev1.PodStatus
	urgent chan struct{} // closed when want should not be held back
	active bool
}

// isTerminal reports whether a status is not nil and has a terminal phase.
func isTerminal(s *corev1.PodStatus) bool { return s != nil && plan.Terminal(s.Phase) }

// probeKey is one probe of one running container.
type probeKey struct {
	id   string
	kind plan.ProbeKind
}

// podInventory is one pod's part of an Inventory.
type podInventory struct {
	sandbox    *engine.Sandbox
	containers []engine.ContainerState
}

// observeStored forces a new report if the stored readiness differs from the reported one. The leader marks the pods of an
// unreachable node as not ready, and the node must correct that when it returns, even if its own status has not changed. A stale
// object costs at worst a redundant write. w.mu is held.
func (r *reporter) observeStored(stored *corev1.PodStatus) {
	if r.sent != nil && plan.IsReady(r.sent) != plan.IsReady(stored) {
		r.sent = nil
	}
}
