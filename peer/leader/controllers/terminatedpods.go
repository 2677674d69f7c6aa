package controllers

import (
	"cmp"
	"context"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/client-go/tools/cache"

	"shoal/internal/rules/exits"
)

// terminatedPodsPeriod is the period of upstream's pod garbage collector. That controller is not used, because it imports the kubelet's eviction
// package.
const terminatedPodsPeriod = 20 * time.Second

// terminatedPods deletes terminated pods while the cluster has more than the limit.
func terminatedPods(_ context.Context, e *environment, name string) (runner, error) {
	client, err := e.clientOf(name)
	if err != nil {
		return nil, err
	}
	pods := e.informers.Core().V1().Pods()
	synced := pods.Informer().HasSynced
	collect := func(ctx context.Context) {
		all, _ := pods.Lister().List(labels.Everything()) // a cache cannot fail
		for _, pod := range surplus(all, e.TerminatedPods) {
			err := client.CoreV1().Pods(pod.Namespace).Delete(ctx, pod.Name, *metav1.NewPreconditionDeleteOptions(string(pod.UID)))
			if err != nil && !apierrors.IsNotFound(err) && !apierrors.IsConflict(err) {
				e.Logger.Debug("could not delete a terminated pod yet", "namespace", pod.Namespace, "pod", pod.Name, "error", err)
			}
		}
	}
	return func(ctx context.Context) {
		if cache.WaitForCacheSync(ctx.Done(), synced) {
			wait.UntilWithContext(ctx, collect, terminatedPodsPeriod)
		}
	}, nil
}

// surplus returns the terminated pods to delete so that keep remain: evicted pods first, then the oldest.
func surplus(pods []*corev1.Pod, keep int) []*corev1.Pod {
	var ended []*corev1.Pod
	for _, pod := range pods {
		if (pod.Status.Phase == corev1.PodSucceeded || pod.Status.Phase == corev1.PodFailed) && pod.DeletionTimestamp == nil &&
			!exits.NeedsTombstone(pod) {
			ended = append(ended, pod)
		}
	}
	if len(ended) <= keep {
		return nil
	}
	evicted := func(pod *corev1.Pod) int {
		if pod.Status.Phase == corev1.PodFailed && pod.Status.Reason == "Evicted" {
			return 0
		}
		return 1
	}
	slices.SortFunc(ended, func(a, b *corev1.Pod) int {
		return cmp.Or(cmp.Compare(evicted(a), evicted(b)), a.CreationTimestamp.Compare(b.CreationTimestamp.Time), cmp.Compare(a.Name, b.Name))
	})
	return ended[:len(ended)-keep]
}
