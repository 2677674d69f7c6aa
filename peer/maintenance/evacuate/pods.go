package evacuate

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"

	"shoal/internal/rules/annotations"
	"shoal/internal/rules/moves"
	"shoal/internal/sleep"
	"shoal/placement"
	"shoal/placement/replvol"
)

// Pods stops pods, and waits for their successors.
type Pods struct {
	Client kubernetes.Interface
	// Timeout bounds each wait.
	Timeout time.Duration
	// Grace is how long a pod may be unschedulable, or without its containers, before it counts as stuck. Zero means defaultGrace.
	Grace time.Duration
	// IgnoreBudgets deletes pods instead of evicting them.
	IgnoreBudgets bool
	Progress      func(string)
}

const (
	// A wait polls often at first, because a service may be down meanwhile.
	firstPoll = 50 * time.Millisecond
	lastPoll  = 300 * time.Millisecond
	// quietWait is how long a wait lasts before it is reported, and the least time between two reports.
	quietWait = 5 * time.Second
	// defaultGrace outlasts the scheduler's verdict on a pod whose volume has just moved.
	defaultGrace = 30 * time.Second
)

func (m Pods) say(format string, args ...any) { m.Progress(fmt.Sprintf(format, args...)) }

// await polls until check returns no reason to wait, or an error.
func (m Pods) await(ctx context.Context, check func() (reason string, err error)) error {
	report := func(reason string) { m.say("waiting: %s", reason) }
	err := sleep.Until(ctx, sleep.Poll{Every: firstPoll, Max: lastPoll, Timeout: m.Timeout, Report: report, Quiet: quietWait}, check)
	return cmp.Or(context.Cause(ctx), err) // an interrupted evacuation begins no further step
}

// retry turns the error of a request into a reason to wait: the API is unavailable for a moment during an election.
func retry(err error) (reason string, _ error) {
	if err == nil {
		return "", nil
	}
	return err.Error(), nil
}

// Evict asks once for the eviction of a pod. It returns why that has to be repeated, such as a disruption budget, or "". The caller sees to the
// last replicas of volumes. In a terminating namespace nothing is evicted: its pods go with it.
func Evict(ctx context.Context, client kubernetes.Interface, pod *corev1.Pod, dryRun ...string) (held string, err error) {
	err = client.CoreV1().Pods(pod.Namespace).EvictV1(ctx, &policyv1.Eviction{
		ObjectMeta:    metav1.ObjectMeta{Namespace: pod.Namespace, Name: pod.Name, Annotations: map[string]string{replvol.IgnoreLastReplica: "true"}},
		DeleteOptions: &metav1.DeleteOptions{Preconditions: &metav1.Preconditions{UID: &pod.UID}, DryRun: dryRun},
	})
	switch {
	case apierrors.IsTooManyRequests(err):
		if cause, found := apierrors.StatusCause(err, policyv1.DisruptionBudgetCause); found {
			return fmt.Sprintf("pod %s may not stop: %s", keyOf(pod), cause.Message), nil
		}
		return fmt.Sprintf("pod %s may not stop: %v", keyOf(pod), err), nil
	case apierrors.IsNotFound(err), apierrors.IsConflict(err), apierrors.HasStatusCause(err, corev1.NamespaceTerminatingCause):
		return "", nil
	}
	return "", err
}

// awaitBudgets waits until the disruption budgets allow all of the pods to stop together.
func (m Pods) awaitBudgets(ctx context.Context, pods []*corev1.Pod) error {
	if m.IgnoreBudgets || len(pods) == 0 {
		return nil
	}
	return m.await(ctx, func() (string, error) {
		var running []*corev1.Pod
		for _, pod := range pods {
			if now, err := m.running(ctx, pod); err != nil {
				return retry(err)
			} else if now != nil {
				running = append(running, now)
			}
			if held, err := Evict(ctx, m.Client, pod, metav1.DryRunAll); err != nil {
				return retry(err)
			} else if held != "" {
				return held, nil
			}
		}
		budgets, err := m.Client.PolicyV1().PodDisruptionBudgets(metav1.NamespaceAll).List(ctx, metav1.ListOptions{})
		if err != nil {
			return retry(err)
		}
		return exceededBudget(budgets.Items, running), nil
	})
}

// exceededBudget describes a disruption budget that does not let some pods stop together, or returns "".
func exceededBudget(budgets []policyv1.PodDisruptionBudget, pods []*corev1.Pod) string {
	for i := range budgets {
		budget := &budgets[i]
		var stopping int32
		for _, pod := range pods {
			if pod.Namespace == budget.Namespace && placement.Active(pod) && placement.Ready(pod) && placement.Protects(budget, pod.Labels) {
				stopping++
			}
		}
		if allowed := budget.Status.DisruptionsAllowed; stopping > allowed {
			return fmt.Sprintf("disruption budget %s lets %d of its pods stop, not %d; %s ignores it", keyOf(budget), allowed, stopping, AllowOutageFlag)
		}
	}
	return ""
}

// running returns the present state of a pod, or nil unless the pod is unfinished on a node.
func (m Pods) running(ctx context.Context, pod *corev1.Pod) (*corev1.Pod, error) {
	now, err := m.Client.CoreV1().Pods(pod.Namespace).Get(ctx, pod.Name, metav1.GetOptions{})
	if apierrors.IsNotFound(err) || err == nil && (now.UID != pod.UID || now.Spec.NodeName == "" || placement.Finished(now)) {
		return nil, nil
	}
	return now, err
}

// Delete deletes pods with their grace periods, and does not wait. A later pod of the same name is spared.
func (m Pods) Delete(ctx context.Context, pods []*corev1.Pod) error {
	for _, pod := range pods {
		// Only an eviction tells a Job that its pod was disrupted, so that a scheduled run starts again. If a budget forbids it, the run fails.
		// It also tells a workload that no user wants a replica to run again.
		if owner := metav1.GetControllerOfNoCopy(pod); owner != nil && owner.Kind == placement.KindJob || pod.Annotations[annotations.OnExit] != "" {
			if _, err := Evict(ctx, m.Client, pod); err != nil && !apierrors.IsForbidden(err) {
				return err
			}
		}
		err := m.Client.CoreV1().Pods(pod.Namespace).Delete(ctx, pod.Name, *metav1.NewPreconditionDeleteOptions(string(pod.UID)))
		if err != nil && !apierrors.IsNotFound(err) && !apierrors.IsConflict(err) {
			return err
		}
	}
	return nil
}

// Stop evicts pods, and waits until they have stopped. It evicts none while a budget protects one of them.
func (m Pods) Stop(ctx context.Context, pods []*corev1.Pod) error {
	if m.IgnoreBudgets {
		if err := m.Delete(ctx, pods); err != nil {
			return err
		}
	}
	if err := m.awaitBudgets(ctx, pods); err != nil {
		return err
	}
	return m.await(ctx, func() (reason string, _ error) {
		for _, pod := range pods {
			now, err := m.running(ctx, pod)
			if err == nil && now == nil {
				continue
			}
			held := ""
			if err == nil && now.DeletionTimestamp == nil {
				held, err = Evict(ctx, m.Client, now)
			}
			switch {
			case err != nil:
				return retry(err)
			case held != "":
				reason = held
			case reason == "":
				reason = "pod " + keyOf(pod) + " is stopping"
			}
		}
		return reason, nil
	})
}

// NotReady is the error of a workload that is stuck, or has not become ready in time.
type NotReady struct {
	before moves.Readiness
	progress
}

func (n *NotReady) Error() string { return n.before.Workload + " " + n.lacks(n.before) }

// AwaitReady waits until workloads have as many ready pods as before. observe, unless nil, sees each list of a namespace's pods; if it returns
// false, a workload that is not ready fails at once. Errors: [NotReady], and others if the workloads cannot be read.
func (m Pods) AwaitReady(ctx context.Context, before []moves.Readiness, observe func([]corev1.Pod) (wait bool)) error {
	for _, want := range before {
		hopeful := time.Now()
		var last *NotReady
		err := m.await(ctx, func() (string, error) {
			last = nil
			s, err := ReadWorkloads(ctx, m.Client, want.Namespace)
			if err != nil {
				return retry(err)
			}
			last = &NotReady{before: want, progress: s.progressOf(want.Workload)}
			if last.failing == "" && last.unschedulable == "" {
				hopeful = time.Now()
			}
			wait := observe == nil || observe(s.Pods)
			switch {
			case last.lacks(want) == "":
				return "", nil
			case !wait || time.Since(hopeful) > cmp.Or(m.Grace, defaultGrace):
				return "", last
			}
			return last.Error(), nil
		})
		if errors.Is(err, sleep.ErrTimeout) && last != nil {
			return fmt.Errorf("%w after %s: %w", sleep.ErrTimeout, m.Timeout, last)
		} else if err != nil {
			return err
		}
	}
	return nil
}
