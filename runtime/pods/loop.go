package pods

import (
	"cmp"
	"context"
	"time"

	corev1 "k8s.io/api/core/v1"

	"shoal/runtime/plan"
)

// run plans and starts actions. It returns true when the pod is fully removed, and false when ctx is done.
func (w *worker) run(ctx context.Context) (over bool) {
	ctx, cancel := context.WithCancel(ctx)
	defer w.tasks.Wait()
	defer cancel()
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		select {
		case <-ctx.Done():
			w.saveDeferred()
			return false
		case <-w.wake:
		case <-timer.C:
		}
		predecessor := cmp.Or(w.predecessor(), w.replaced())
		w.noteSuccessor()
		unlock := w.lockServer()
		rival := w.rival()
		wake, done := w.step(ctx, predecessor, rival)
		unlock()
		if predecessor != nil {
			wake = plan.Earliest(wake, time.Now().Add(predecessorPoll))
		} else if rival != nil {
			wake = plan.Earliest(wake, time.Now().Add(rivalPoll))
		}
		if done {
			w.finish()
			return true
		}
		if wake.IsZero() {
			timer.Stop()
		} else {
			timer.Reset(max(0, time.Until(wake)))
		}
	}
}

// step plans once and starts the planned actions. No container starts while there is a predecessor or a rival.
func (w *worker) step(ctx context.Context, predecessor, rival *corev1.Pod) (wake time.Time, done bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	now := time.Now()
	if !w.state.Bound && !w.reservedUntil.After(now) {
		w.state.Removed = true // the grant has expired
	}
	w.applyFence(predecessor)
	w.state.VolumeInUse = describeRival(rival)
	w.state.Paused = w.host.cfg.Paused(w.uid)
	refreshAt := w.refreshIfDue(ctx, now)

	w.consultLedger()
	if health := w.host.cfg.Devices.Health; health != nil {
		w.state.Health = health(w.pod)
	}
	d := plan.Plan(w.pod, w.state, now)
	w.host.life.ended(w.pod, &w.state.Record, &d.Record)
	w.state.Record = d.Record
	w.save(now, d.Actions)
	w.logExits()
	for _, key := range d.Cancel {
		if cancel := w.cancels[key]; cancel != nil {
			cancel()
		}
	}
	for _, n := range d.Events {
		w.host.cfg.Reports.Event(w.pod, n.FieldPath, n.Type, n.Reason, n.Message)
	}
	for _, action := range d.Actions {
		w.start(ctx, action)
	}
	w.timer.observe(w.host.life, &w.state, now)
	w.reconcileProbes(ctx, d.Probes)
	// For a pod that is being deleted, the first terminal status is the last one that is offered.
	if w.state.Bound && !w.state.Removed && !d.Transient && (w.pod.DeletionTimestamp == nil || !isTerminal(w.report.want)) {
		w.report.offer(ctx, w, d.Status)
	}
	return plan.Earliest(d.Wake, refreshAt, w.saveAt, w.expiry()), d.Done
}

// refreshIfDue starts a refresh of the volumes, and returns when to call it again. A refresh mounts what is not mounted, so none starts once the
// teardown has begun. The teardown waits for a refresh in flight.
func (w *worker) refreshIfDue(ctx context.Context, now time.Time) (next time.Time) {
	teardown := plan.Key{Verb: plan.Teardown}
	refresh := plan.Key{Verb: refreshVolumes}
	switch {
	case w.state.TornDown || w.state.InFlight[teardown] || w.state.Failures[teardown].Count > 0:
		return time.Time{}
	case w.state.InFlight[refresh]: // its completion wakes the worker
		return time.Time{}
	case !w.refreshAt.IsZero() && !w.refreshAt.After(now):
		w.refreshAt = time.Time{}
		w.start(ctx, plan.Action{Key: refresh})
	}
	return w.refreshAt
}

// expiry is when a reservation runs out; zero once the pod is bound.
func (w *worker) expiry() time.Time {
	if w.state.Bound || w.state.Removed {
		return time.Time{}
	}
	return w.reservedUntil
}

// finish stops the probes of a terminated pod and removes its files.
func (w *worker) finish() {
	w.mu.Lock()
	w.reconcileProbes(context.Background(), nil)
	pod := w.pod
	w.mu.Unlock()
	if err := w.host.removeFiles(pod); err != nil {
		w.host.log.Warn("cannot remove the files of a terminated pod", "pod", plan.PodText(pod), "error", err)
	}
}
