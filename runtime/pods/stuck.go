package pods

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
)

// StuckAfter is how long the start of a sandbox or a container may take before it is reported. Image pulls do not count.
const StuckAfter = 2 * time.Minute

// stuckStarts are the starts that have taken StuckAfter and are still running.
type stuckStarts struct {
	mu   sync.Mutex
	pods map[*time.Timer]string // NAMESPACE/NAME, by the timer of the start
}

// StuckStarts names the pods with a start that has been running for StuckAfter, as NAMESPACE/NAME and sorted. A pod may be deleted already.
func (h *host) StuckStarts() []string {
	h.stuck.mu.Lock()
	defer h.stuck.mu.Unlock()
	return slices.Compact(slices.Sorted(maps.Values(h.stuck.pods)))
}

// beginStart waits for a start slot, and watches the start until end is called. fieldPath is the container's, or "" for the sandbox.
func (w *worker) beginStart(ctx context.Context, pod *corev1.Pod, fieldPath string) (end func(), err error) {
	release, err := w.host.starts.acquire(ctx, pod)
	if err != nil {
		return nil, err
	}
	stuck := &w.host.stuck
	stuck.mu.Lock()
	defer stuck.mu.Unlock()
	var timer *time.Timer
	ended := false
	timer = time.AfterFunc(StuckAfter, func() {
		stuck.mu.Lock()
		defer stuck.mu.Unlock()
		if !ended {
			stuck.pods[timer] = pod.Namespace + "/" + pod.Name
			w.warn(pod, fieldPath, "StartStuck", fmt.Sprintf("The container runtime has not finished the start after %s", StuckAfter))
		}
	})
	return func() {
		release()
		stuck.mu.Lock()
		defer stuck.mu.Unlock()
		ended = true
		timer.Stop()
		delete(stuck.pods, timer)
	}, nil
}
