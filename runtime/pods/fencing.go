package pods

import (
	"context"
	"errors"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"shoal/internal/rules/fencing"
	"shoal/runtime/plan"
)

// Selector picks the pods to hold or fence. policy is never fencing.Unknown.
type Selector func(pod *corev1.Pod, policy fencing.Policy) bool

// fence selects the pods that must not start containers now.
type fence struct {
	match   Selector // nil matches none
	stops   bool     // running containers are stopped too, with grace
	freezes bool     // or frozen, if their pod is freezable
	grace   time.Duration
}

// exemption holds the fencing settings of a sandbox that were last written for the watchdog.
type exemption struct {
	sandbox   time.Time // when the sandbox was created
	exempt    bool
	freezable bool
}

// predecessorPoll is how often a pod checks whether its predecessor has stopped.
const predecessorPoll = 50 * time.Millisecond

// selected reports whether the fence matches the pod; mu is held.
func (w *worker) selected() bool {
	return w.fence.match != nil && w.fence.match(w.pod, w.state.Record.Fencing.For(w.pod))
}

// applyFence updates the state that Plan reads; mu is held.
//
// A classification takes effect, and enters the checkpoint, only while the pod is free to start. A pod known only from a stale binding therefore
// never becomes exempt from fencing.
func (w *worker) applyFence(predecessor *corev1.Pod) {
	selected := w.selected()
	w.state.Fenced = selected && w.fence.stops
	w.state.FenceGrace = w.fence.grace
	w.state.Freezable = w.fence.freezes && w.freezable()
	// A frozen pod that only a checkpoint knows may have been deleted while the peer was down.
	w.state.Held = selected || predecessor != nil || w.unconfirmed && !w.state.FrozenSince.IsZero()
	if predecessor != nil && !selected && w.awaited != predecessor.UID {
		w.awaited = predecessor.UID
		w.event(w.pod, "", "WaitingForPredecessor", "Waiting for the deleted pod "+predecessor.Name+" to stop on this node")
	}
	if !w.state.Held && w.state.Record.Fencing == fencing.Unknown {
		w.state.Record.Fencing = w.classified
	}
	w.noteFenceable()
	if w.state.Sandbox != nil && fencing.MayBeSingleton(w.pod) {
		w.updateWatchdog()
	}
}

// freezable reports whether the pod is fenced by freezing; mu is held.
func (w *worker) freezable() bool {
	unread := func(string) (*corev1.PersistentVolumeClaim, *corev1.PersistentVolume) { return nil, nil }
	return w.host.cfg.Freezer != nil && (w.state.Record.Freezable || fencing.Freezable(w.pod, unread))
}

// updateWatchdog records how the watchdog must treat the pod when the node lease expires; mu is held.
func (w *worker) updateWatchdog() {
	cfg := &w.host.cfg
	fenced := w.state.Record.Fencing.For(w.pod) == fencing.Fenced
	alone, known := cfg.Alone()
	if fenced && !known {
		return // the settings of the previous peer process still apply
	}
	want := exemption{sandbox: w.state.Sandbox.CreatedAt, exempt: alone || !fenced, freezable: w.freezable()}
	if want == w.exemption {
		return
	}
	var err error
	if cfg.Freezer != nil {
		err = cfg.Freezer.SetFreezable(string(w.uid), want.freezable)
	}
	if err = errors.Join(err, cfg.Exempt(string(w.uid), want.exempt)); err != nil {
		w.host.log.Error("cannot tell the watchdog how to fence a pod", "pod", plan.PodText(w.pod), "error", err)
		return // retried in the next step
	}
	w.exemption = want
}

// classify reads the claims of a pod whose volumes are prepared, unless the checkpoint has the result.
func (w *worker) classify(ctx context.Context, pod *corev1.Pod) error {
	w.mu.Lock()
	known := w.claimsRead || w.state.Record.Fencing != fencing.Unknown
	w.mu.Unlock()
	if known || !fencing.MayBeSingleton(pod) {
		return nil
	}
	var failed error
	objects := w.host.cfg.Objects
	lookup := func(name string) (*corev1.PersistentVolumeClaim, *corev1.PersistentVolume) {
		if objects.PersistentVolumeClaim == nil || objects.PersistentVolume == nil {
			return nil, nil
		}
		var volume *corev1.PersistentVolume
		claim, err := objects.PersistentVolumeClaim(ctx, pod.Namespace, name)
		if err == nil {
			volume, err = objects.PersistentVolume(ctx, claim.Spec.VolumeName)
		}
		failed = errors.Join(failed, err)
		if err != nil {
			return nil, nil
		}
		return claim, volume
	}
	policy := fencing.Classify(pod, lookup, w.host.cfg.LeaseDriver)
	freezable := policy == fencing.Fenced && fencing.Freezable(pod, lookup)
	if failed == nil {
		w.update(func(s *plan.PodState) {
			w.classified = policy
			w.claimsRead = true
			s.Record.Freezable = freezable
		})
	}
	return failed
}

// predecessor returns a pod on this node that has to stop before this pod first starts, or nil.
//
// A pod that is exempt from fencing may be force-deleted while its node is unreachable. Its replacement, which has the same name or claim, can
// then arrive while the old containers still run.
func (w *worker) predecessor() *corev1.Pod {
	w.mu.Lock()
	pod := w.pod
	first := w.state.Bound && !w.state.Removed && w.state.Record.Fencing == fencing.Unknown && w.classified != fencing.Stateless
	w.mu.Unlock()
	if !first || !fencing.MayBeSingleton(pod) {
		return nil
	}
	for _, other := range w.host.siblings() {
		if other == w {
			continue
		}
		other.mu.Lock()
		old := other.pod
		// A pod restored from a checkpoint may have been deleted meanwhile, and may still restart its containers.
		mayRun := other.active() || other.unconfirmed && !other.state.Removed && !isTerminal(&other.state.Record.Status)
		deleted := other.state.Removed || other.unconfirmed
		other.mu.Unlock()
		if mayRun && old.Namespace == pod.Namespace && (old.Name == pod.Name || deleted && shareClaim(old, pod)) {
			return old
		}
	}
	return nil
}

func shareClaim(a, b *corev1.Pod) bool {
	return slices.ContainsFunc(a.Spec.Volumes, func(x corev1.Volume) bool {
		return x.PersistentVolumeClaim != nil && slices.ContainsFunc(b.Spec.Volumes, func(y corev1.Volume) bool {
			return y.PersistentVolumeClaim != nil && x.PersistentVolumeClaim.ClaimName == y.PersistentVolumeClaim.ClaimName
		})
	})
}
