package pods

import (
	"context"
	"time"

	corev1 "k8s.io/api/core/v1"

	"shoal/internal/rules/annotations"
	"shoal/internal/rules/probing"
	"shoal/internal/sleep"
	"shoal/runtime/plan"
)

// probeAsDocker runs the startup probe of a Compose health check at Docker's times, until the container serves. It reports whether the
// probe must go on then, because it has not passed.
func (w *worker) probeAsDocker(ctx context.Context, t plan.ProbeTarget, c *corev1.Container, schedule probing.Schedule) (goesOn bool) {
	var count probeCount
	due, portDue := schedule.First(), time.Second
	for ctx.Err() == nil {
		w.mu.Lock()
		pod := w.withStatus()
		w.mu.Unlock()
		if w.host.cfg.Serves(w.pidOf(t.ContainerID), pod.Spec.HostNetwork) {
			return true
		}
		switch age, port := time.Since(t.StartedAt), annotations.ReadyPortOf(pod.Annotations); {
		case age >= due:
			if w.tryProbe(ctx, t, c, c.StartupProbe, &count, true) {
				return false
			}
			due = schedule.After(time.Since(t.StartedAt))
		case age >= portDue && port != 0: // the failure tells early that a URL's server listens only on loopback
			probe := portProbe(port, c.StartupProbe)
			err := w.host.prober.probe(ctx, pod, t.ContainerID, c, probe)
			if err == nil {
				return true
			} else if ctx.Err() == nil {
				w.record(pod, t, c, probe, &count, w.addSockets(err, pod, t.ContainerID, c, probe))
			}
			portDue = time.Since(t.StartedAt) + probePeriod(c.StartupProbe)
		}
		age, pause := time.Since(t.StartedAt), listenPoll
		if age >= extraProbeWindow {
			pause = time.Second
		}
		_ = sleep.For(ctx, min(pause, due-age)) // the loop's condition checks the context
	}
	return false
}
