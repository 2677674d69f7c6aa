package pods

import (
	"context"
	"errors"
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"

	"shoal/runtime/engine"
	"shoal/runtime/plan"
)

// refreshVolumes is a verb that the worker issues itself, outside the plan. It updates the content of prepared volumes.
const refreshVolumes plan.Verb = "refresh-volumes"

// start runs an action in the background; w.mu is held.
func (w *worker) start(ctx context.Context, action plan.Action) {
	ctx, cancel := context.WithCancel(ctx)
	w.state.InFlight[action.Key] = true
	w.cancels[action.Key] = cancel
	pod := w.withStatus()
	w.state.Record.Allocated.Overwrite(pod) // use the allocated resources; a pending resize is not granted yet
	sandbox := w.state.Sandbox
	w.tasks.Go(func() {
		defer cancel()
		begun := time.Now()
		apply, err := w.do(ctx, pod, sandbox, action)
		w.host.log.Debug("an action ended", "pod", plan.PodText(pod), "action", action.Verb, "took", time.Since(begun), "error", err)
		w.recordResult(ctx, action, apply, err)
	})
}

// recordResult records the result of an action. A cancelled action counts as neither success nor failure.
func (w *worker) recordResult(ctx context.Context, action plan.Action, apply effect, err error) {
	w.update(func(s *plan.PodState) {
		delete(s.InFlight, action.Key)
		delete(w.cancels, action.Key)
		switch {
		case err == nil:
			delete(s.Failures, action.Key)
			if apply != nil {
				apply(s)
			}
		case ctx.Err() == nil:
			f := &failure{reason: plan.ReasonCreateError, err: err}
			errors.As(err, &f)
			if action.Verb == refreshVolumes {
				w.refreshAt = time.Now().Add(plan.RetryMax)
			}
			s.Failures[action.Key] = plan.Failure{Reason: f.reason, Message: err.Error(), At: time.Now(), Count: s.Failures[action.Key].Count + 1}
		}
	})
}

// do carries out one action. pod has the status last planned.
func (w *worker) do(ctx context.Context, pod *corev1.Pod, sandbox *engine.Sandbox, action plan.Action) (effect, error) {
	a := w.host
	switch action.Verb {
	case plan.AdmitPod:
		return w.admit(ctx, pod)
	case plan.CreateSandbox:
		return w.createSandbox(ctx, pod)
	case plan.RemoveSandbox:
		return w.removeDeadSandbox(ctx, pod)
	case plan.AttachNetwork:
		return w.attachNetwork(ctx, pod, sandbox)
	case plan.PrepareVolumes, refreshVolumes:
		return w.prepareVolumes(ctx, pod)
	case plan.InspectImage:
		return w.inspectImage(ctx, pod, action)
	case plan.PullImage:
		return w.pullImage(ctx, pod, action)
	case plan.StartContainer:
		return w.startContainer(ctx, pod, action)
	case plan.RunPostStart:
		return w.postStart(ctx, pod, action)
	case plan.RunPreStop:
		w.preStop(ctx, pod, action)
		return func(s *plan.PodState) { s.PreStopped[action.ID] = true }, nil
	case plan.StopContainer:
		return w.stopContainer(ctx, pod, action)
	case plan.KillContainer:
		state, err := a.cfg.Engine.Kill(ctx, action.ID)
		return w.stopped(action.ID, state, err)
	case plan.RemoveContainer:
		if err := a.cfg.Engine.Remove(ctx, action.ID); err != nil {
			return nil, err
		}
		return func(s *plan.PodState) { plan.DropContainer(s, action.ID) }, nil
	case plan.FreezePod:
		return w.freezePod(ctx, pod)
	case plan.ThawPod:
		return w.thawPod(pod)
	case plan.KillPod:
		return w.killPod(ctx, pod, action.Reason)
	case plan.ResizePod:
		return w.resizePod(ctx, pod, action)
	case plan.Teardown:
		err := w.rescueAll(ctx, pod) // a container of 0.7 may have hidden a claim
		if err == nil {
			err = a.teardown(ctx, w.uid)
		}
		if err != nil {
			w.warn(pod, "", "FailedKillPod", "error killing pod: "+err.Error())
			return nil, err
		}
		return func(s *plan.PodState) {
			s.TornDown = true
			s.Sandbox = nil
			s.IPs = nil
			s.Containers = nil
		}, nil
	case plan.DeletePod:
		return w.deletePod(ctx, pod)
	}
	return nil, fmt.Errorf("unknown verb %q", action.Verb)
}
