package adminserver

import (
	"context"
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"

	"shoal/placement/replvol"
	"shoal/runtime/plan"
)

// drainPause is how long a drain waits before it asks again for an eviction that a disruption budget has put off.
const drainPause = time.Second

// drain cordons this node and evicts its pods, as kubectl drain does: disruption budgets are honoured, pods of DaemonSets stay until the
// node itself goes.
func (d Departure) drain(ctx context.Context, serving *Serving, progress func(string)) error {
	cordon := []byte(`{"spec":{"unschedulable":true}}`)
	if _, err := serving.Client.CoreV1().Nodes().Patch(ctx, d.Self.Name, "application/strategic-merge-patch+json", cordon,
		metav1.PatchOptions{}); err != nil {
		return fmt.Errorf("cordoning the node: %w", err)
	}
	last := -1
	for {
		bound, left := serving.Node.Pods() // beside the bound ones, those that leaders send who have not heard of the cordon yet
		for _, pod := range bound {
			if staysOnDrain(pod) || d.stays != nil && d.stays(pod) {
				continue
			}
			left++
			if pod.DeletionTimestamp != nil {
				continue
			}
			if err := evict(ctx, serving.Client, pod); err != nil {
				return fmt.Errorf("evicting pod %s/%s: %w", pod.Namespace, pod.Name, err)
			}
		}
		if left == 0 {
			return nil
		}
		if left != last {
			progress(fmt.Sprintf("%d pods are still being evicted", left))
			last = left
		}
		select {
		case <-ctx.Done():
			return fmt.Errorf("%d pods were not evicted: %w; the peer stays in the cluster, cordoned (kubectl uncordon %s)", left,
				ctx.Err(), d.Self.Name)
		case <-time.After(drainPause):
		}
	}
}

func staysOnDrain(pod *corev1.Pod) bool {
	owner := metav1.GetControllerOf(pod)
	return plan.IsStatic(pod) || owner != nil && owner.Kind == "DaemonSet" || pod.Status.Phase == corev1.PodSucceeded ||
		pod.Status.Phase == corev1.PodFailed
}

// evict asks once; an eviction that a budget forbids now is asked for again at the next turn. In a namespace that ends nothing is evicted:
// its pods go with it.
func evict(ctx context.Context, client kubernetes.Interface, pod *corev1.Pod) error {
	err := client.CoreV1().Pods(pod.Namespace).EvictV1(ctx, &policyv1.Eviction{
		ObjectMeta:    metav1.ObjectMeta{Namespace: pod.Namespace, Name: pod.Name, Annotations: map[string]string{replvol.IgnoreLastReplica: "true"}},
		DeleteOptions: &metav1.DeleteOptions{Preconditions: &metav1.Preconditions{UID: &pod.UID}},
	})
	if apierrors.IsNotFound(err) || apierrors.IsConflict(err) || apierrors.IsTooManyRequests(err) ||
		apierrors.HasStatusCause(err, corev1.NamespaceTerminatingCause) {
		return nil
	}
	return err
}
