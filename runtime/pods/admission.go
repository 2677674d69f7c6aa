package pods

import (
	"context"
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"

	"shoal/runtime/plan"
)

// admit judges a pod that was bound to this node without asking it.
func (w *worker) admit(ctx context.Context, pod *corev1.Pod) (effect, error) {
	timer := time.NewTimer(max(0, w.host.rejections.wait(pod, time.Now())))
	defer timer.Stop()
	select {
	case <-ctx.Done():
		return nil, ctx.Err()
	case <-timer.C:
	}
	var node *corev1.Node
	if read := w.host.cfg.Node; read != nil {
		var err error
		if node, err = read(ctx); err != nil && !plan.IsStatic(pod) {
			return nil, fmt.Errorf("this node's labels and taints: %w", err)
		}
	}
	end := w.host.cfg.Ledger.Judge(pod, node)
	w.host.rejections.note(pod, end != nil, time.Now())
	return func(s *plan.PodState) { s.Evicted, s.NeedsAdmission = end, false }, nil
}

// consult brings what the node's ledger says of the pod into the state; w.mu is held.
func (w *worker) consult() {
	ledger := w.host.cfg.Ledger
	if ledger == nil || !w.state.Bound || w.state.Removed || w.pod.DeletionTimestamp != nil {
		return
	}
	if w.state.NeedsAdmission = ledger.Unasked(w.uid); w.state.NeedsAdmission && len(w.state.Containers) > 0 {
		w.state.NeedsAdmission = false // it runs, since before this process
		ledger.Accept(w.uid)
	}
	if has := w.state.Record.Allocated; has != nil && !has.Equal(plan.AllocationOf(w.pod)) {
		w.state.ResizeVerdict = ledger.Resize(w.pod, has.Of(w.pod))
	}
}
