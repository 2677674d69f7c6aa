package node

import (
	"context"
	"errors"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"shoal/runtime/plan"
	"shoal/runtime/pods"
)

// reports writes the agent's pod statuses, deletions and events to the API.
type reports struct {
	client   *client
	bindings *bindings
	standing *standing
}

// errFenced keeps a fenced node from reverting the leader, which marks its pods as not ready. The agent retries until the node has recovered.
var errFenced = errors.New("a fenced node reports no pod as ready")

func (r reports) all() pods.Reports {
	return pods.Reports{Status: r.status, Deleted: r.deleted, Event: r.event}
}

func (r reports) status(ctx context.Context, pod *corev1.Pod, status corev1.PodStatus) error {
	if r.standing.fenced.Load() && plan.IsReady(&status) {
		return errFenced
	}
	if !plan.IsStatic(pod) {
		// The feed's version of the pod is nearly always current, so write with it and read only after a conflict.
		return r.write(ctx, pod, r.bindings.pod(pod.UID), status)
	}
	mirror := r.bindings.mirror(pod)
	if mirror == nil || plan.EndedWithHost(mirror) && status.Reason != mirror.Status.Reason {
		return nil // the status is reported again when a new mirror appears
	}
	if err := r.write(ctx, mirror, mirror, status); !apierrors.IsNotFound(err) {
		return err
	}
	return nil // a static pod outlives its mirror
}

// write updates the status of a pod. stored is the cached version of the pod, or nil.
func (r reports) write(ctx context.Context, pod, stored *corev1.Pod, status corev1.PodStatus) error {
	client, err := r.client.writer()
	if err != nil {
		return err
	}
	for cached := stored != nil; ; cached = false {
		if stored == nil {
			stored, err = client.CoreV1().Pods(pod.Namespace).Get(ctx, pod.Name, metav1.GetOptions{})
			if apierrors.IsForbidden(err) && r.bindings.pod(pod.UID) == nil { // a guest may not learn whether another node's pod exists
				return apierrors.NewNotFound(corev1.Resource("pods"), pod.Name)
			}
			if err != nil {
				return err
			}
		}
		if stored.UID != pod.UID {
			return apierrors.NewNotFound(corev1.Resource("pods"), pod.Name)
		}
		next := stored.DeepCopy()
		next.Status = plan.MergeStatus(stored.Status, status)
		err = r.client.updatePodStatus(ctx, client, next)
		// NodeRestriction runs before the resourceVersion check, and rejects stale labels as a forbidden change.
		if !apierrors.IsConflict(err) && (!cached || !apierrors.IsForbidden(err)) {
			return err
		}
		stored = nil
	}
}

func (r reports) deleted(ctx context.Context, pod *corev1.Pod) error {
	client, err := r.client.writer()
	if err != nil {
		return err
	}
	now := int64(0)
	err = client.CoreV1().Pods(pod.Namespace).Delete(ctx, pod.Name, metav1.DeleteOptions{
		GracePeriodSeconds: &now, Preconditions: &metav1.Preconditions{UID: &pod.UID},
	})
	if apierrors.IsNotFound(err) || apierrors.IsConflict(err) {
		return nil // the pod is gone, or a new pod has its name
	}
	return err
}

func (r reports) event(pod *corev1.Pod, fieldPath, eventType, reason, message string) {
	r.client.event(&corev1.ObjectReference{
		APIVersion: "v1", Kind: "Pod", Namespace: pod.Namespace, Name: pod.Name, UID: pod.UID,
		ResourceVersion: pod.ResourceVersion, FieldPath: fieldPath,
	}, eventType, reason, message)
}
