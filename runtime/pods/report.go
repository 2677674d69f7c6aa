package pods

import (
	"context"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"shoal/internal/sleep"
	"shoal/runtime/plan"
)

const (
	// reportDelay holds back a status that will probably be overtaken at once: a pod that becomes Ready quickly is written once.
	reportDelay    = 150 * time.Millisecond
	reportRetry    = 250 * time.Millisecond
	reportRetryMax = 10 * time.Second
)

// offer asks for a status to be reported. w.mu is held.
func (r *reporter) offer(ctx context.Context, w *worker, status corev1.PodStatus) {
	r.want = &status
	if r.active {
		if r.isUrgent(w, &status) {
			r.hurry()
		}
		return
	}
	stored := r.sent
	if stored == nil { // nothing was sent in this life: what the API has may be right already
		stored = &w.pod.Status
	}
	if equality.Semantic.DeepEqual(*stored, status) {
		return
	}
	r.active, r.urgent = true, make(chan struct{})
	if r.isUrgent(w, &status) {
		r.hurry()
	}
	hold := r.urgent
	w.tasks.Go(func() { w.sendStatus(ctx, hold) })
}

func (r *reporter) hurry() {
	select {
	case <-r.urgent:
	default:
		close(r.urgent)
	}
}

// isUrgent reports whether others wait for this status: the pod is over, or its readiness changed.
func (r *reporter) isUrgent(w *worker, s *corev1.PodStatus) bool {
	before := r.sent
	if before == nil {
		before = &w.pod.Status
	}
	return plan.Terminal(s.Phase) || plan.IsReady(s) != plan.IsReady(before)
}

// sendStatus sends until what was wanted last has arrived.
func (w *worker) sendStatus(ctx context.Context, hold <-chan struct{}) {
	defer func() {
		w.mu.Lock()
		w.report.active = false
		w.mu.Unlock()
		w.poke() // something may have been offered since
	}()
	select {
	case <-ctx.Done():
		return
	case <-hold:
	case <-time.After(reportDelay):
	}
	for wait := reportRetry; ; {
		w.mu.Lock()
		want, sent, pod := w.report.want, w.report.sent, w.pod
		w.mu.Unlock()
		if sent != nil && equality.Semantic.DeepEqual(*sent, *want) {
			return
		}
		w.awaitExitLog()
		err := w.host.cfg.Reports.Status(ctx, pod, *want.DeepCopy())
		switch {
		case err == nil:
			w.mu.Lock()
			w.report.sent = want
			if w.pod != pod {
				w.report.heed(&w.pod.Status) // it may have been written after what was sent, and heard before the answer
			}
			w.mu.Unlock()
			wait = reportRetry
			continue
		case apierrors.IsNotFound(err):
			w.mu.Lock()
			w.report.sent = want
			w.state.Removed = true
			w.mu.Unlock()
			return
		case ctx.Err() != nil:
			return
		}
		w.host.log.Debug("a pod's status was not written; trying again", "pod", plan.PodText(pod), "error", err)
		select {
		case <-ctx.Done():
			return
		case <-time.After(sleep.Jitter(wait)):
		}
		wait = min(2*wait, reportRetryMax)
	}
}
