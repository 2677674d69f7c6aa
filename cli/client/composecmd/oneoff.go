package composecmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"shoal/cli/client/compose"
	"shoal/cli/client/stdio"
	"shoal/internal/podexec"
	"shoal/internal/rules/annotations"
	"shoal/peer/ops/release/releaseapi"
	"shoal/placement"
)

const (
	// removeAnnotation is "true" on a pod of `run --rm`. If its client is gone, a later run deletes the pod removeAfter its end.
	removeAnnotation = "compose.shoal.io/remove"
	removeAfter      = 10 * time.Minute
	// setupGate holds a pod until its Secrets and policies exist. They are created after the pod, which owns them.
	setupGate = "compose.shoal.io/setup"
)

// startDependencies starts the stopped services that a one-off pod needs, and waits as its service would. Jobs have run with the release.
func (p *project) startDependencies(ctx context.Context, oneOff *compose.OneOff) error {
	var direct []*service
	var goals []*goal
	for _, d := range oneOff.Dependencies {
		if s := p.find(d.Name); s != nil && d.Kind != annotations.Job {
			direct = append(direct, s)
			if !d.Optional {
				goals = append(goals, &goal{label: s.label, ready: !d.Started, quiet: true})
			}
		}
	}
	stopped := slices.DeleteFunc(p.withDependencies(direct), func(s *service) bool { return !s.stopped })
	if err := p.inOrder(ctx, stopped, false, waitLimit(0), func(s *service) ([]*corev1.Pod, error) { return nil, p.resume(ctx, s) }); err != nil {
		return err
	}
	return p.await(ctx, goals, time.Now().Add(waitLimit(0)))
}

// launch creates a one-off pod, and waits until its container has started. After an error, the pod is gone.
func (p *project) launch(ctx context.Context, oneOff *compose.OneOff) (*corev1.Pod, error) {
	abandoned := slices.DeleteFunc(slices.Clone(p.pods), func(pod corev1.Pod) bool {
		end := statusOf(&pod).State.Terminated
		return pod.Annotations[removeAnnotation] == "" || end == nil || time.Since(end.FinishedAt.Time) < removeAfter
	})
	for i := range abandoned {
		_ = p.deletePods(ctx, []*corev1.Pod{&abandoned[i]}, nil) // the next run tries again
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
	if err = p.complete(ctx, pod, oneOff); err == nil {
		err = p.awaitStart(ctx, pod)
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
	patch := fmt.Appendf(nil, `{"spec":{"schedulingGates":[{"$patch":"delete","name":%q}]}}`, setupGate)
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

func (p *project) awaitStart(ctx context.Context, pod *corev1.Pod) error {
	var watch startWatch
	begun, said := time.Now(), ""
	return p.follow(ctx, pod, func() (bool, error) {
		if end := statusOf(pod).State.Terminated; end != nil && end.Reason == "StartError" {
			return true, &ExitError{Code: exitNotFound, Cause: errors.New(stdio.Plain(end.Message))}
		}
		if hasStarted(pod) {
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
		return false, nil
	})
}

// attend connects the user to a pod's container, and returns its exit code as an error.
func (p *project) attend(ctx context.Context, pod *corev1.Pod, s session, remove bool) error {
	err := p.operate(ctx, pod, podexec.Request{Op: podexec.Attach}, s)
	if err == nil {
		err = p.follow(ctx, pod, func() (bool, error) { return placement.Finished(pod), nil })
	}
	switch {
	case ctx.Err() != nil:
		return p.abort(ctx, pod, err)
	case errors.Is(err, errPodDeleted):
		return fmt.Errorf("pod %s was deleted before its exit code was read", pod.Name)
	case err != nil: // the command may be a migration, which must not be cut short
		return fmt.Errorf("%w\nthe output is incomplete, and pod %s was left as it is: `peer ps -a` shows its state, and `peer logs -n %s %[2]s` "+
			"its output", err, pod.Name, p.Namespace)
	}
	state := stateOf(pod)
	if remove {
		if err := p.remove(ctx, pod); err != nil {
			p.say("warning: %v", err)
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
		p.say("warning: %v", err)
	}
	if ctx.Err() != nil {
		return &ExitError{Code: exitInterrupted}
	}
	return cause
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
