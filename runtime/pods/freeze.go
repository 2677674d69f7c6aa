package pods

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"shoal/internal/rules/deadlines"
	"shoal/runtime/engine"
	"shoal/runtime/plan"
)

// unreadyAfter is how long a pod may be frozen for a volume or a backup before it is reported as not ready. During a short freeze,
// waiting is better for its clients than being refused.
const unreadyAfter = deadlines.Fence

// SyncFrozen notifies the workers of freezes that other processes have made.
//
// The watchdog may freeze a pod without a call of Fence, if the peer stalls and then renews its lease at the first attempt. Such a pod may have
// been replaced like any fenced pod, so SyncFrozen first calls unverify, which must Hold the pod until its binding is verified again.
func (a *Agent) SyncFrozen(unverify func()) {
	if a.cfg.Freezer == nil {
		return
	}
	listedAt := time.Now()
	all := a.cfg.Freezer.Frozen()
	if hadAny := a.anyFrozen.Swap(len(all) > 0); !hadAny && len(all) == 0 {
		return
	}
	unknown := map[types.UID]time.Time{}
	others := map[types.UID]string{}
	for _, frozen := range all {
		uid := types.UID(frozen.PodUID)
		if frozen.Reason != engine.FrozenByNodeLease {
			if listedAt.Sub(frozen.Since) >= unreadyAfter {
				others[uid] = frozen.Reason
			}
		} else if w := a.worker(uid); w != nil && !w.knowsFreeze(listedAt) {
			unknown[uid] = frozen.Since
		}
	}
	if len(unknown) > 0 {
		unverify()
	}
	for _, w := range a.allWorkers() {
		w.noteFrozen(unknown[w.uid], others[w.uid])
	}
}

// knowsFreeze reports whether the worker has accounted for a freeze that existed at the given time.
func (w *worker) knowsFreeze(at time.Time) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return !w.state.FrozenSince.IsZero() || w.state.InFlight[plan.Key{Verb: plan.FreezePod}] || !w.thawedAt.Before(at)
}

// noteFrozen records a freeze for the node lease, unless since is zero, and the other reason for which the pod is frozen, if any.
func (w *worker) noteFrozen(since time.Time, other string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if since.IsZero() && other == w.state.FrozenByOther {
		return
	}
	if !since.IsZero() {
		w.state.FrozenSince = since
	}
	w.state.FrozenByOther = other
	w.poke()
}

// excusesProbe reports whether a failed probe does not count because the pod is frozen or paused right now. Only a backup excuses a
// readiness probe.
func (h *host) excusesProbe(uid types.UID, readiness bool) bool {
	if !readiness && h.cfg.Paused(uid) != "" {
		return true
	}
	return !readiness && h.cfg.Frozen(uid) || h.cfg.Freezer != nil && slices.ContainsFunc(h.cfg.Freezer.Frozen(), func(f engine.Frozen) bool {
		return f.PodUID == string(uid) && (!readiness || f.Reason == engine.FrozenByBackup)
	})
}

// freezePod kills a pod that it cannot freeze.
func (w *worker) freezePod(ctx context.Context, pod *corev1.Pod) (effect, error) {
	since, err := w.host.cfg.Freezer.Freeze(string(w.uid))
	if err != nil {
		return w.killPod(ctx, pod, "Killing the pod, because the node lease has expired and the pod cannot be frozen: "+err.Error())
	}
	w.warn(pod, "", plan.ReasonFrozen, "Froze the pod, because the node lease has expired")
	return func(s *plan.PodState) { s.FrozenSince = since }, nil
}

func (w *worker) thawPod(pod *corev1.Pod) (effect, error) {
	if err := w.host.cfg.Freezer.Thaw(string(w.uid)); err != nil {
		return nil, fmt.Errorf("thaw: %w", err)
	}
	w.event(pod, "", "Thawed", "Thawed the pod, which was not replaced while the node had no lease")
	return w.unfrozen, nil
}

// killPod kills all containers at once, without hooks or a grace period, and waits for their exits.
func (w *worker) killPod(ctx context.Context, pod *corev1.Pod, reason string) (effect, error) {
	w.event(pod, "", "Killing", reason)
	if err := w.host.cfg.Freezer.KillPod(string(w.uid)); err != nil {
		return nil, fmt.Errorf("kill frozen pod: %w", err)
	}
	w.mu.Lock()
	containers := w.state.Containers
	w.mu.Unlock()
	for _, c := range containers {
		if c.Status != engine.StatusRunning {
			continue
		}
		state, err := w.host.cfg.Engine.Kill(ctx, c.ID)
		if err == nil {
			w.observe(state)
		} else if !errors.Is(err, engine.ErrNotFound) {
			return nil, err
		}
	}
	return w.unfrozen, nil
}

// unfrozen is the effect of thawing or killing a frozen pod.
func (w *worker) unfrozen(s *plan.PodState) {
	s.FrozenSince = time.Time{}
	w.thawedAt = time.Now()
}
