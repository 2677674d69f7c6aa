package pods

import (
	"context"
	"errors"
	"time"

	corev1 "k8s.io/api/core/v1"

	"shoal/runtime/engine"
	"shoal/runtime/plan"
)

// minStopGrace is the minimum grace period that remains for a container after its preStop hook.
const minStopGrace = 2 * time.Second

// startContainer creates and starts one attempt of a container.
func (w *worker) startContainer(ctx context.Context, pod *corev1.Pod, action plan.Action) (effect, error) {
	a, path := w.host, plan.FieldPath(pod, action.Container)
	c := plan.FindContainer(pod, action.Container)
	if err := w.etcFiles(pod); err != nil {
		return nil, &failure{plan.ReasonCreateError, err}
	}
	if err := w.rescueImageVolumes(ctx, pod, c, false); err != nil { // a container of 0.7 may have hidden a claim
		return nil, w.startFailed(ctx, pod, c.Name, plan.ReasonCreateError, err)
	}
	spec, err := a.containerSpec(ctx, pod, c, action.Attempt, action.Image)
	if err != nil {
		return nil, w.startFailed(ctx, pod, c.Name, plan.ReasonConfigError, err)
	}
	w.joinTarget(pod, &spec)
	release, err := w.beginStart(ctx, pod, path)
	if err != nil {
		return nil, err
	}
	defer release()
	w.archiveStart(ctx, pod, c.Name, action.Attempt)
	removeOldLogs(a.paths, pod, c.Name, action.Attempt)
	a.life.container(pod, c.Name)
	state, err := a.cfg.Engine.Create(ctx, spec)
	if errors.Is(err, engine.ErrImageNotFound) {
		return func(s *plan.PodState) { delete(s.Images, c.Image) }, nil // the image was removed meanwhile: inspect it again
	}
	if errors.Is(err, engine.ErrSandboxDead) {
		return func(s *plan.PodState) { s.SandboxDead = true }, nil
	}
	if err != nil {
		return nil, w.startFailed(ctx, pod, c.Name, plan.ReasonCreateError, err)
	}
	w.event(pod, path, "Created", "Container created")
	if state.IgnoredDevices != "" {
		w.warn(pod, path, "DeviceIgnored", "The container has the standard "+state.IgnoredDevices+", which a user namespace cannot replace")
	}
	if err := a.paths.link(pod, c.Name, action.Attempt, state.ID); err != nil {
		a.log.Warn("log collectors will not find a container's log", "pod", plan.PodText(pod), "container", c.Name, "error", err)
	}
	markApplied := func(s *plan.PodState) {
		if action.Allocation != nil {
			s.Record.Applied = s.Record.Applied.With(c.Name, action.Allocation)
		}
	}
	w.expectPort(pod, c, state.ID)
	if plan.LogsLaunch(pod, c.Name) {
		w.logLaunch()
	}
	state, err = a.cfg.Engine.Start(ctx, state.ID)
	if err != nil {
		failed := w.startFailed(ctx, pod, c.Name, plan.ReasonRunError, err)
		if state.Status == engine.StatusExited {
			w.observe(state) // a failed attempt, with its back-off
			return markApplied, nil
		}
		return nil, failed
	}
	w.event(pod, path, "Started", "Container started")
	w.observe(state)
	return markApplied, nil
}

// startFailed records events and metrics for a failed start, unless the start was cancelled, and returns the action's error.
func (w *worker) startFailed(ctx context.Context, pod *corev1.Pod, container, reason string, err error) error {
	if ctx.Err() == nil {
		if unprepared := (*engine.UnpreparedError)(nil); errors.As(err, &unprepared) {
			w.warn(pod, "", "FailedPrepareDynamicResources", "Failed to prepare dynamic resources: "+unprepared.Error())
		}
		w.warn(pod, plan.FieldPath(pod, container), "Failed", "Error: "+err.Error())
		w.host.life.failed(pod, container, reason)
	}
	return &failure{reason, err}
}

// etcFiles writes the pod's files in /etc.
func (w *worker) etcFiles(pod *corev1.Pod) error {
	w.mu.Lock()
	ips := w.state.IPs
	w.mu.Unlock()
	w.etc.Lock()
	defer w.etc.Unlock()
	return writeEtc(w.host.paths.etc(string(w.uid)), pod, ips, w.host.cfg.DNS)
}

// joinTarget puts an ephemeral container into the pid namespace of its target container.
func (w *worker) joinTarget(pod *corev1.Pod, spec *engine.ContainerSpec) {
	for _, e := range pod.Spec.EphemeralContainers {
		if e.Name == spec.Name && e.TargetContainerName != "" {
			if target, err := w.container(e.TargetContainerName); err == nil {
				spec.TargetContainerID = target.ID
			}
		}
	}
}

func (w *worker) postStart(ctx context.Context, pod *corev1.Pod, action plan.Action) (effect, error) {
	c := plan.FindContainer(pod, action.Container)
	if err := w.host.prober.hook(ctx, pod, action.ID, c, c.Lifecycle.PostStart); err != nil {
		if ctx.Err() == nil {
			w.warn(pod, plan.FieldPath(pod, c.Name), "FailedPostStartHook", "PostStartHook failed: "+err.Error())
		}
		return nil, &failure{plan.ReasonPostStartFailed, err}
	}
	return func(s *plan.PodState) { s.Hooked[action.ID] = true }, nil
}

// stopContainer runs the preStop hook and stops the container, both within the grace period.
func (w *worker) stopContainer(ctx context.Context, pod *corev1.Pod, action plan.Action) (effect, error) {
	w.event(pod, plan.FieldPath(pod, action.Container), "Killing", action.Reason)
	begun := time.Now()
	grace := action.Grace
	if action.PreStop && grace > 0 {
		w.preStop(ctx, pod, action)
		grace = max(minStopGrace, grace-time.Since(begun))
	}
	state, err := w.host.cfg.Engine.Stop(ctx, action.ID, grace)
	return w.stopped(action.ID, state, err)
}

// preStop runs a container's preStop hook, for at most the grace period. A failed hook only causes an event.
func (w *worker) preStop(ctx context.Context, pod *corev1.Pod, action plan.Action) {
	c := plan.FindContainer(pod, action.Container)
	if !plan.HasPreStop(c) {
		return
	}
	hookCtx, cancel := context.WithTimeout(ctx, action.Grace)
	defer cancel()
	if err := w.host.prober.hook(hookCtx, pod, action.ID, c, c.Lifecycle.PreStop); err != nil && ctx.Err() == nil {
		w.warn(pod, plan.FieldPath(pod, c.Name), "FailedPreStopHook", "PreStopHook failed: "+err.Error())
	}
}

// resizePod applies the allocated resources to the pod's cgroup and its running containers.
func (w *worker) resizePod(ctx context.Context, pod *corev1.Pod, action plan.Action) (effect, error) {
	action.Allocation.Overwrite(pod)
	containers := map[string]engine.Resources{}
	for name, id := range action.Containers {
		containers[id] = plan.ContainerResources(pod, plan.FindContainer(pod, name), w.host.cfg.Allocatable())
	}
	if err := w.host.cfg.Engine.Resize(ctx, string(pod.UID), plan.PodResources(pod), containers); err != nil {
		if ctx.Err() == nil {
			w.warn(pod, "", "ResizeError", "Pod resize error: "+plan.ResizeSummary(pod, err.Error()))
		}
		return nil, &failure{"ResizeError", err}
	}
	return func(s *plan.PodState) { s.Record.Resized(action) }, nil
}

func (w *worker) stopped(id string, state engine.ContainerState, err error) (effect, error) {
	switch {
	case errors.Is(err, engine.ErrNotFound):
		return func(s *plan.PodState) { plan.DropContainer(s, id) }, nil
	case err != nil:
		return nil, err
	}
	w.observe(state)
	return nil, nil
}
