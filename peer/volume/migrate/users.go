package migrate

import (
	"context"
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"shoal/internal/rules/moves"
	"shoal/peer/maintenance/evacuate"
	"shoal/peer/wire/adminapi"
)

func (m Migrator) pods(restart adminapi.PodRestart) evacuate.Pods {
	return evacuate.Pods{Client: m.Client, Timeout: restart.Timeout, Grace: m.Grace, IgnoreBudgets: restart.IgnoreBudgets, Progress: m.Progress}
}

// hold sets or removes [moves.Hold] on the claims of a set.
func (m Migrator) hold(ctx context.Context, s set, held bool) error {
	for _, j := range s {
		if err := m.holdClaim(ctx, j.Claim, held); err != nil {
			return err
		}
	}
	return nil
}

func (m Migrator) holdClaim(ctx context.Context, claim *corev1.PersistentVolumeClaim, held bool) error {
	value := "null"
	if held {
		value = `"true"`
	}
	patch := fmt.Appendf(nil, `{"metadata":{"annotations":{%q:%s}}}`, moves.Hold, value)
	_, err := m.Client.CoreV1().PersistentVolumeClaims(claim.Namespace).Patch(ctx, claim.Name, types.MergePatchType, patch, metav1.PatchOptions{})
	return ignoreNotFound(err)
}

// usersAmong returns the unfinished pods that have a claim of a set.
func (s set) usersAmong(pods []corev1.Pod) (users []*corev1.Pod) {
	for i := range pods {
		if s.isUsedBy(&pods[i]) {
			users = append(users, &pods[i])
		}
	}
	return users
}

func (m Migrator) scheduledUsers(ctx context.Context, s set) ([]*corev1.Pod, error) {
	list, err := m.Client.CoreV1().Pods(s.namespace()).List(ctx, metav1.ListOptions{})
	if err != nil {
		return nil, err
	}
	return slices.DeleteFunc(s.usersAmong(list.Items), func(pod *corev1.Pod) bool { return pod.Spec.NodeName == "" }), nil
}

// checkStopped fails while a pod on a node has a claim of a set.
func (m Migrator) checkStopped(ctx context.Context, s set) error {
	users, err := m.scheduledUsers(ctx, s)
	if len(users) > 0 {
		return errUsedBy(users[0])
	}
	return err
}

// stopUsers stops the pods of held claims. Their successors stay Pending.
func (m Migrator) stopUsers(ctx context.Context, s set, restart adminapi.PodRestart) error {
	pods := m.pods(restart)
	for _, stage := range restart.StopFirst {
		if err := m.withUsersOf(ctx, s, stage, pods.Stop); err != nil {
			return err
		}
	}
	for range 2 { // a leader may have bound a pod just before it saw the hold
		users, err := m.scheduledUsers(ctx, s)
		if err == nil {
			err = pods.Stop(ctx, users)
		}
		if err != nil {
			return err
		}
	}
	if err := m.checkStopped(ctx, s); err != nil {
		return fmt.Errorf("new pods keep starting, as they do with a nodeName: %w", err)
	}
	// These successors have passed their scheduling gates while their dependencies still ran. The next ones wait for them.
	return m.withUsersOf(ctx, s, slices.Concat(restart.StopFirst...), pods.Delete)
}

// withUsersOf passes the users of a set that belong to some workloads to act.
func (m Migrator) withUsersOf(ctx context.Context, s set, workloads []string, act func(context.Context, []*corev1.Pod) error) error {
	if len(workloads) == 0 {
		return nil
	}
	now, err := evacuate.ReadWorkloads(ctx, m.Client, s.namespace())
	if err != nil {
		return err
	}
	return act(ctx, slices.DeleteFunc(s.usersAmong(now.Pods), func(pod *corev1.Pod) bool { return !slices.Contains(workloads, now.WorkloadOf(pod)) }))
}
