package composecmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"syscall"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"shoal/cli/client/compose"
	"shoal/cli/client/podstream"
	"shoal/cli/client/stdio"
	"shoal/internal/podexec"
	"shoal/internal/rules/composepod"
	"shoal/internal/warning"
	"shoal/peer/wire/releaseapi"
	"shoal/placement"
)

const (
	// removeAnnotation is "true" on a pod of `run --rm`. If its client is gone, a later run deletes the pod removeAfter its end.
	removeAnnotation = "compose.shoal.io/remove"
	removeAfter      = 10 * time.Minute
	// idleLimit is how long a pod may wait for its client to copy files.
	idleLimit = 24 * time.Hour
	// setupGate holds a pod until its Secrets and policies exist. They are created after the pod, which owns them.
	setupGate = "compose.shoal.io/setup"
)

// startDependencies starts what a one-off pod needs and does not run, and waits as its service would. As in Docker, one-shot services run
// again, unless this command has just deployed them.
func (p *project) startDependencies(ctx context.Context, oneOff *compose.OneOff) error {
	var direct []*service
	var goals []*goal
	for _, d := range oneOff.Dependencies {
		if i := slices.IndexFunc(p.services, func(s *service) bool { return s.is(d) }); i >= 0 {
			direct = append(direct, p.services[i])
			if !d.Optional {
				goals = append(goals, &goal{label: p.services[i].label, ready: !d.Started, quiet: true})
			}
		}
	}
	down := slices.DeleteFunc(p.withDependencies(direct), func(s *service) bool {
		return !s.isDown() ||
			slices.ContainsFunc(p.Created, func(ref releaseapi.Ref) bool { return ref.Name == s.meta.Name && ref.Kind != "Service" })
	})
	if err := p.inOrder(ctx, down, false, waitLimit(0), p.wake); err != nil {
		return err
	}
	return p.await(ctx, goals, time.Now().Add(waitLimit(0)))
}

// isAbandoned reports whether a one-off pod waits for a client that is gone.
func isAbandoned(pod *corev1.Pod, now time.Time) bool {
	age, end := now.Sub(pod.CreationTimestamp.Time), statusOf(pod).State.Terminated
	switch {
	case pod.Labels[composepod.OneOffLabel] == "":
		return false
	case slices.Contains(pod.Spec.SchedulingGates, corev1.PodSchedulingGate{Name: setupGate}):
		return age > removeAfter
	case placement.Finished(pod):
		if end != nil {
			age = now.Sub(end.FinishedAt.Time)
		}
		return pod.Annotations[removeAnnotation] != "" && age > removeAfter
	case end != nil: // only the container that copies back runs
		return now.Sub(end.FinishedAt.Time) > idleLimit
	}
	return len(pod.Spec.InitContainers) > 0 && !hasStarted(pod) && age > idleLimit
}

// launch creates a one-off pod, and waits until its container has started. After an error, the pod is gone.
func (p *project) launch(ctx context.Context, oneOff *compose.OneOff, copies []*localCopy) (*corev1.Pod, error) {
	for i := range p.pods {
		if pod := &p.pods[i]; isAbandoned(pod, time.Now()) {
			_ = p.deletePods(ctx, []*corev1.Pod{pod}, nil) // the next run tries again
		}
	}
	anchor, err := p.API.CoreV1().Secrets(p.Namespace).Get(ctx, p.Anchor(), metav1.GetOptions{})
	if err != nil {
		return nil, err
	}
	pod := oneOff.Pod
	pod.OwnerReferences = []metav1.OwnerReference{{APIVersion: "v1", Kind: "Secret", Name: anchor.Name, UID: anchor.UID}}
	pod.Spec.SchedulingGates = []corev1.PodSchedulingGate{{Name: setupGate}}
	// An interrupt must not hide whether the pod was created.
	if pod, err = p.API.CoreV1().Pods(p.Namespace).Create(context.WithoutCancel(ctx), pod, metav1.CreateOptions{}); err != nil {
		return nil, err
	}
	if err = p.complete(ctx, pod, oneOff); err == nil && len(copies) > 0 {
		err = p.copyIn(ctx, pod, copies)
	}
	if err == nil {
		err = p.awaitStart(ctx, pod, func() bool { return hasStarted(pod) })
	}
	if err != nil {
		return nil, p.abort(ctx, pod, err)
	}
	return pod, nil
}

// complete creates the objects of a pod, and lets it be scheduled.
func (p *project) complete(ctx context.Context, pod *corev1.Pod, oneOff *compose.OneOff) error {
	owners := []metav1.OwnerReference{{APIVersion: "v1", Kind: "Pod", Name: pod.Name, UID: pod.UID}}
	for _, secret := range oneOff.Secrets {
		secret.OwnerReferences = owners
		if _, err := p.API.CoreV1().Secrets(p.Namespace).Create(ctx, secret, metav1.CreateOptions{}); err != nil {
			return err
		}
	}
	for _, policy := range oneOff.Policies {
		policy.OwnerReferences = owners
		if _, err := p.API.NetworkingV1().NetworkPolicies(p.Namespace).Create(ctx, policy, metav1.CreateOptions{}); err != nil {
			return err
		}
	}
	return p.removeGate(ctx, pod, setupGate)
}

func (p *project) removeGate(ctx context.Context, pod *corev1.Pod, gate string) error {
	patch := fmt.Appendf(nil, `{"spec":{"schedulingGates":[{"$patch":"delete","name":%q}]}}`, gate)
	_, err := p.API.CoreV1().Pods(p.Namespace).Patch(ctx, pod.Name, types.StrategicMergePatchType, patch, metav1.PatchOptions{})
	return err
}

var errPodDeleted = errors.New("the pod was deleted")

// follow updates a pod until done says so.
func (p *project) follow(ctx context.Context, pod *corev1.Pod, done func() (bool, error)) error {
	return poll(ctx, func() (bool, error) {
		current, err := p.API.CoreV1().Pods(p.Namespace).Get(ctx, pod.Name, metav1.GetOptions{})
		switch {
		case apierrors.IsNotFound(err) || err == nil && current.UID != pod.UID:
			return true, errPodDeleted
		case err != nil:
			return false, err
		}
		*pod = *current
		return done()
	})
}

func (p *project) awaitStart(ctx context.Context, pod *corev1.Pod, started func() bool) error {
	var watch startWatch
	begun, said := time.Now(), ""
	watching, stop := context.WithCancel(ctx)
	defer stop()
	diagnose := p.diagnoser(watching)
	return p.follow(ctx, pod, func() (bool, error) {
		for _, status := range slices.Concat(pod.Status.InitContainerStatuses, pod.Status.ContainerStatuses) {
			if end := status.State.Terminated; end != nil && end.Reason == "StartError" {
				return true, &ExitError{Code: exitNotFound, Cause: errors.New(stdio.Plain(end.Message))}
			}
		}
		if started() {
			return true, nil
		}
		reason, err := watch.check(pod, time.Now())
		switch {
		case err != nil:
			return true, err
		case placement.Finished(pod):
			return true, fmt.Errorf("pod %s has failed: %s", pod.Name, stdio.Plain(cmp.Or(pod.Status.Message, pod.Status.Reason)))
		case time.Since(begun) > waitLimit(0):
			return true, fmt.Errorf("pod %s has not started: %s", pod.Name, stdio.Plain(reason))
		case time.Since(begun) > noticeAfter && reason != said:
			said = reason
			p.say("waiting: %s", reason)
		}
		diagnose("pod/" + pod.Name)
		return false, nil
	})
}

// attend connects the user to a pod's container, and returns its exit code as an error.
func (p *project) attend(ctx context.Context, pod *corev1.Pod, s session, copies []*localCopy, remove bool) error {
	err := p.operate(ctx, pod, podexec.Request{Op: podexec.Attach}, s)
	if err == nil {
		err = p.copyBack(ctx, pod, copies)
	}
	if err == nil {
		err = p.follow(ctx, pod, func() (bool, error) { return placement.Finished(pod), nil })
	}
	_, isLocal := errors.AsType[podstream.LocalError](err)
	_, hasRun := errors.AsType[copyBackError](err)
	switch {
	case isLocal && errors.Is(err, syscall.EPIPE): // as after `| head`
		return p.abort(ctx, pod, &ExitError{Code: exitInterrupted})
	case ctx.Err() != nil, isLocal, hasRun:
		return p.abort(ctx, pod, err)
	case errors.Is(err, errPodDeleted):
		return fmt.Errorf("pod %s was deleted before its exit code was read", pod.Name)
	case err != nil: // the command may be a migration, which must not be cut short
		return fmt.Errorf("%w\nthe output is incomplete, and pod %s was left as it is: `peer ps -a` shows its state", err, pod.Name)
	}
	state := stateOf(pod)
	if remove {
		if err := p.remove(ctx, pod); err != nil {
			p.say("%s", warning.Cost.Linef("%v", err))
		}
	}
	if state.exitCode != 0 {
		return &ExitError{Code: int(state.exitCode)}
	}
	return nil
}

// abort deletes a pod after an error or an interrupt.
func (p *project) abort(ctx context.Context, pod *corev1.Pod, cause error) error {
	if err := p.remove(ctx, pod); err != nil {
		p.say("%s", warning.Cost.Linef("%v", err))
	}
	if ctx.Err() != nil {
		return &ExitError{Code: exitInterrupted}
	}
	return cause
}

// removeAll deletes pods at once, and waits until they are gone.
func (p *project) removeAll(ctx context.Context, pods []*corev1.Pod) error {
	err := p.deletePods(ctx, pods, nil)
	for i := 0; i < len(pods) && err == nil; i++ {
		err = p.remove(ctx, pods[i])
	}
	return err
}

// remove deletes a pod and waits until it is gone, also after an interrupt.
func (p *project) remove(ctx context.Context, pod *corev1.Pod) error {
	ctx = context.WithoutCancel(ctx)
	err := p.deletePods(ctx, []*corev1.Pod{pod}, nil)
	if err == nil {
		err = p.follow(ctx, pod, func() (bool, error) {
			if deleted := pod.DeletionTimestamp; deleted != nil && time.Now().After(deleted.Add(releaseapi.StopMargin)) {
				return true, errors.New("its node has not confirmed the end")
			}
			return false, nil
		})
	}
	if errors.Is(err, errPodDeleted) {
		return nil
	}
	return fmt.Errorf("pod %s may still exist: %w", pod.Name, err)
}
