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

// worker runs one pod. Whatever happens to the pod (a new object, an exit, an action's end, a probe's verdict) changes state under mu
// and wakes the loop; only the loop plans, so plans of one pod follow each other and see everything that happened before them.
type worker struct {
	host *host
	uid  types.UID
	wake chan struct{}

	mu            sync.Mutex
	pod           *corev1.Pod // nil never; not to be changed
	next          *corev1.Pod // bound again while this worker was ending the pod: a new worker follows
	state         plan.PodState
	reservedUntil time.Time // while not bound
	refreshAt     time.Time // volumes
	launched      bool      // guarded by agent.mu
	fence         fence
	classified    fencing.Policy // not yet in effect; see applyFence
	claimsRead    bool           // by classify, in this life of the agent
	exemption     exemption
	thawedAt      time.Time // when the last freeze for the node lease ended
	unconfirmed   bool      // restored from a checkpoint, and not seen in the cluster since
	awaited       types.UID // the predecessor that was last reported
	cancels       map[plan.Key]context.CancelFunc
	changedAt     map[string]time.Time // container ID → when its state was last learnt otherwise than by List
	saved         *corev1.Pod          // as in the checkpoint
	savedRecord   plan.Record
	saveAt        time.Time        // when deferred changes are written; zero without any
	logged        corev1.PodStatus // as in the exit log
	logging       chan struct{}    // closed when logged is durable; nil before the first exit
	report        reporter
	probes        map[probeKey]context.CancelFunc
	etc           sync.Mutex // serialises writing the pod's /etc files
	tasks         sync.WaitGroup
}

func newWorker(h *host, pod *corev1.Pod, f fence) *worker {
	w := &worker{
		host: h, uid: pod.UID, pod: pod, wake: make(chan struct{}, 1), fence: f,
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

// bind takes in the pod's newest object. A pod that is being removed is removed first, and begins again after that.
func (w *worker) bind(pod *corev1.Pod) {
	w.update(func(s *plan.PodState) {
		if s.Removed {
			w.next = pod
			return
		}
		if !s.Bound {
			w.host.exits.take(w.uid, &s.Record)
		}
		w.pod, s.Bound, w.unconfirmed = pod, true, false
		w.report.heed(&pod.Status)
	})
}

func (w *worker) remove() {
	w.update(func(s *plan.PodState) {
		w.next = nil
		s.Removed = s.Removed || s.Bound
	})
}

// roomIsFree has a pod that waits to grow ask for it again.
func (w *worker) roomIsFree() {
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
			s.Record = r
		}
	})
}

// adopt takes over what runs. What the predecessor reported as started and ready stays so until a probe says otherwise.
func (w *worker) adopt(found podInventory, ips []netip.Addr) {
	w.update(func(s *plan.PodState) {
		s.Sandbox, s.Containers, s.IPs = found.sandbox, found.containers, ips
		if found.sandbox == nil {
			s.IPs = nil // a network without its namespace is attached anew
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

// observe takes in a container's state as an event or an action's answer reports it.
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

// compare corrects the state by a list that was asked for at a time: containers that changed since are left alone.
func (w *worker) compare(found podInventory, asked time.Time) {
	var ended []engine.ContainerState
	w.update(func(s *plan.PodState) {
		if len(s.InFlight) > 0 {
			return // whatever is being done right now will report
		}
		have := map[string]bool{}
		for _, c := range found.containers {
			have[c.ID] = true
			if w.changedAt[c.ID].Before(asked) {
				ended = append(ended, c)
			}
		}
		s.Containers = slices.DeleteFunc(slices.Clone(s.Containers), func(c engine.ContainerState) bool {
			return !have[c.ID] && w.changedAt[c.ID].Before(asked)
		})
		if found.sandbox == nil && s.Sandbox != nil && s.Sandbox.CreatedAt.Before(asked) {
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

// snapshot is the pod with its present status; nil while it is only reserved.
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

// reporter sends the newest status of one pod: only when it changed, one at a time, again until it arrives. The worker's mu guards it.
type reporter struct {
	sent   *corev1.PodStatus // as it arrived
	want   *corev1.PodStatus
	urgent chan struct{} // closed when want should not be held back
	active bool
}

// over reports whether a status, if there is one, says that the pod has ended.
func over(s *corev1.PodStatus) bool { return s != nil && plan.Terminal(s.Phase) }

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

// heed looks at a status as it is stored. While a node is not heard, the leader marks its pods not ready; when it is back, that must not
// stand just because this reporter's last word has not changed. An old object at worst costs a write that changes nothing. w.mu is held.
func (r *reporter) heed(stored *corev1.PodStatus) {
	if r.sent != nil && plan.IsReady(r.sent) != plan.IsReady(stored) {
		r.sent = nil
	}
}
