package pods

import (
	"context"
	"fmt"
	"os"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"shoal/runtime/engine"
)

// relistEvery is how often the agent compares the Engine's list with what it believes, events or not.
const relistEvery = time.Minute

// Run adopts what a predecessor left, then works until ctx ends. It returns an error only when the data directory is unusable.
func (a *Agent) Run(ctx context.Context) error {
	if err := os.MkdirAll(a.paths.pods(), 0o755); err != nil {
		return fmt.Errorf("pods: %w", err)
	}
	ctx, cancel := context.WithCancel(ctx)
	defer a.running.Wait()
	defer cancel()
	if err := a.adopt(ctx); err != nil {
		return err
	}
	a.SyncFrozen(func() {}) // at the start, Hold already applies until the bindings are verified
	a.mu.Lock()
	a.ctx = ctx
	for _, w := range a.workers {
		a.launch(w)
	}
	a.mu.Unlock()
	close(a.adopted)
	a.sweep(ctx)
	a.running.Go(func() { a.watchLimits(ctx) })
	ticker := time.NewTicker(relistEvery)
	defer ticker.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case ev := <-a.cfg.Engine.Events():
			if ev.Kind == engine.EventResync {
				a.relist(ctx)
			} else if w := a.worker(types.UID(ev.State.PodUID)); w != nil {
				w.observe(ev.State)
			}
		case <-ticker.C:
			a.relist(ctx)
			a.sweep(ctx)
		}
	}
}

// Set says which pods are bound to this node: all of them. Others that run here are stopped, and orphans of earlier lives removed.
func (a *Agent) Set(pods []*corev1.Pod) {
	want := make(map[types.UID]bool, len(pods))
	for _, pod := range pods {
		if a.mine(pod) {
			want[pod.UID] = true
			a.upsert(pod, true)
		}
	}
	for _, w := range a.allWorkers() {
		if !want[w.uid] {
			w.remove()
		}
	}
	a.mu.Lock()
	first := !a.synced
	a.synced = true
	ctx := a.ctx
	a.mu.Unlock()
	if first && ctx != nil {
		a.running.Go(func() { a.sweep(ctx) })
	}
}
