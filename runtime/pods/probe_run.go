package pods

import (
	"context"
	"errors"
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"

	"shoal/internal/rules/annotations"
	"shoal/internal/rules/probing"
	"shoal/runtime/plan"
)

// reconcileProbes starts the wanted probes and stops all others; w.mu is held.
func (w *worker) reconcileProbes(ctx context.Context, want []plan.ProbeTarget) {
	keep := map[probeKey]bool{}
	for _, t := range want {
		key := probeKey{t.ContainerID, t.Kind}
		keep[key] = true
		c := plan.FindContainer(w.pod, t.Container)
		if w.probes[key] != nil || c == nil || t.Kind != plan.PortProbe && t.Kind != plan.ListenProbe && plan.ProbeOf(c, t.Kind) == nil {
			continue
		}
		ctx, cancel := context.WithCancel(ctx)
		w.probes[key] = cancel
		if pod := w.pod; t.Kind == plan.PortProbe {
			w.tasks.Go(func() { w.awaitPort(ctx, pod, t) })
			continue
		}
		if t.Kind == plan.ListenProbe {
			w.tasks.Go(func() { w.noteListening(ctx, t) })
			continue
		}
		before := w.state.Probes[t.ContainerID]
		w.tasks.Go(func() { w.runProbe(ctx, t, c, plan.ProbeOf(c, t.Kind), before.Of(t.Kind)) })
	}
	for key, cancel := range w.probes {
		if !keep[key] {
			cancel()
			delete(w.probes, key)
		}
	}
}

// A container that has just started gets extra probes between the scheduled ones, so that its readiness is not delayed by up to a
// period. An extra probe counts only if it succeeds.
const (
	extraProbeDelay  = 50 * time.Millisecond
	extraProbeWindow = 10 * time.Second
)

// runProbe probes at the period until ctx ends and records each change of the verdict.
func (w *worker) runProbe(ctx context.Context, t plan.ProbeTarget, c *corev1.Container, probe *corev1.Probe, before plan.ProbeResult) {
	count := probeCount{result: before}
	first := firstProbeAt(probe, t.StartedAt)
	w.mu.Lock()
	schedule, compose := probing.ScheduleOf(w.pod, c)
	w.mu.Unlock()
	if compose && t.Kind == plan.StartupProbe && w.host.cfg.Serves != nil {
		if !w.probeAsDocker(ctx, t, c, schedule) {
			return
		}
		first = time.Now()
	}
	scheduled, at := first, first
	extraDelay := extraProbeDelay
	eager := t.Kind != plan.LivenessProbe && before == plan.ProbeUnknown && orDefault(probe.SuccessThreshold, 1) == 1
	timer := time.NewTimer(max(0, time.Until(first)))
	defer timer.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-timer.C:
		}
		passed := w.tryProbe(ctx, t, c, probe, &count, !at.Before(scheduled))
		if ctx.Err() != nil {
			return
		}
		now := time.Now()
		for !scheduled.After(now) {
			scheduled = now.Add(probePeriod(probe))
		}
		at = scheduled
		if eager && !passed && now.Sub(first) < extraProbeWindow {
			at = plan.Earliest(scheduled, now.Add(extraDelay))
			extraDelay *= 2
		}
		timer.Reset(max(0, time.Until(at)))
	}
}

// tryProbe probes once, and reports whether that succeeded. A failure counts only if the probe was scheduled.
func (w *worker) tryProbe(ctx context.Context, t plan.ProbeTarget, c *corev1.Container, probe *corev1.Probe, count *probeCount, scheduled bool) bool {
	w.mu.Lock()
	pod := w.withStatus()
	w.mu.Unlock()
	last := probe
	err := w.host.prober.probe(ctx, pod, t.ContainerID, c, last)
	if port := annotations.ReadyPortOf(pod.Annotations); err == nil && port != 0 && t.Kind != plan.LivenessProbe {
		last = portProbe(port, probe)
		err = w.host.prober.probe(ctx, pod, t.ContainerID, c, last)
	}
	if ctx.Err() != nil {
		return false
	}
	if err != nil && w.host.excusesProbe(pod.UID, t.Kind == plan.ReadinessProbe) {
		err = notTried("the pod is frozen")
	}
	if redirected := new(redirectedError); errors.As(err, &redirected) {
		w.warn(pod, plan.FieldPath(pod, c.Name), "ProbeWarning", fmt.Sprintf("%s probe warning: %v", t.Kind, err))
		err = nil
	}
	if err == nil {
		w.record(pod, t, c, probe, count, nil)
	} else if scheduled {
		w.record(pod, t, c, probe, count, w.addSockets(err, pod, t.ContainerID, c, last))
	}
	return err == nil
}

// record counts an outcome, reports a failure, and hands a changed verdict to the plan.
func (w *worker) record(pod *corev1.Pod, t plan.ProbeTarget, c *corev1.Container, probe *corev1.Probe, count *probeCount, err error) {
	w.host.probed.note(pod, c.Name, t.Kind, err)
	if untried := new(notTriedError); errors.As(err, &untried) {
		w.warn(pod, plan.FieldPath(pod, c.Name), "Unhealthy", fmt.Sprintf("%s probe errored and resulted in unknown state: %v", t.Kind, err))
		return
	}
	if err != nil {
		w.warn(pod, plan.FieldPath(pod, c.Name), "Unhealthy", fmt.Sprintf("%s probe failed: %v", t.Kind, err))
	}
	if count.observe(err == nil, probe) {
		w.update(func(s *plan.PodState) {
			results := s.Probes[t.ContainerID]
			results.Set(t.Kind, count.result)
			s.Probes[t.ContainerID] = results
		})
	}
}

// probeCount applies thresholds to a run of probe outcomes.
type probeCount struct {
	last   bool
	run    int // equal outcomes in a row
	result plan.ProbeResult
}

// observe counts one outcome and reports whether the verdict changed. Thresholds below 1 count as the API's defaults, 1 and 3.
func (c *probeCount) observe(ok bool, p *corev1.Probe) (changed bool) {
	if c.run == 0 || ok != c.last {
		c.run = 0
	}
	c.last = ok
	c.run++
	before := c.result
	switch {
	case ok && c.run >= orDefault(p.SuccessThreshold, 1):
		c.result = plan.ProbeSuccess
	case !ok && c.run >= orDefault(p.FailureThreshold, 3):
		c.result = plan.ProbeFailure
	}
	return c.result != before
}

// firstProbeAt returns the time of the first probe of a container that started at the given time.
func firstProbeAt(p *corev1.Probe, started time.Time) time.Time {
	return started.Add(time.Duration(p.InitialDelaySeconds) * time.Second)
}

func probePeriod(p *corev1.Probe) time.Duration {
	return time.Duration(orDefault(p.PeriodSeconds, 10)) * time.Second
}
