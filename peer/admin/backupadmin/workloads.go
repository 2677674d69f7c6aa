package backupadmin

import (
	"context"
	"errors"
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/utils/ptr"

	"shoal/internal/rules/annotations"
	"shoal/internal/rules/exits"
	"shoal/internal/rules/preview"
	"shoal/placement"
)

// Unready implements adminapi.RestoreCalls. It counts pods, because the statuses of restored workloads are from before the loss.
// It leaves out previews, whose volumes are in no backup.
func (r Restores) Unready(ctx context.Context) (lines []string, err error) {
	serving, err := r.withVolumes()
	if err != nil {
		return nil, err
	}
	all := metav1.ListOptions{}
	apps := serving.Client.AppsV1()
	deployments, noDeployments := apps.Deployments("").List(ctx, all)
	statefulSets, noStatefulSets := apps.StatefulSets("").List(ctx, all)
	daemonSets, noDaemonSets := apps.DaemonSets("").List(ctx, all)
	pods, noPods := serving.Client.CoreV1().Pods("").List(ctx, all)
	nodes, noNodes := serving.Client.CoreV1().Nodes().List(ctx, all)
	previews, noPreviews := serving.Client.CoreV1().Namespaces().List(ctx, metav1.ListOptions{LabelSelector: preview.ParentLabel})
	if err := errors.Join(noDeployments, noStatefulSets, noDaemonSets, noPods, noNodes, noPreviews); err != nil {
		return nil, err
	}
	ready := readyPods(pods.Items, nodes.Items)
	count := func(kind string, meta metav1.ObjectMeta, selector *metav1.LabelSelector, want, available int32) {
		selects, _ := metav1.LabelSelectorAsSelector(selector) // the API has validated it
		have := countAvailable(ready[meta.Namespace], selects, available)
		if have < want && !slices.ContainsFunc(previews.Items, func(n corev1.Namespace) bool { return n.Name == meta.Namespace }) {
			lines = append(lines, fmt.Sprintf("%s %s/%s has %d of %d pods ready: see `peer why -n %[2]s %[1]s/%[3]s`",
				kind, meta.Namespace, meta.Name, have, want))
		}
	}
	for _, w := range deployments.Items {
		count("deployment", w.ObjectMeta, w.Spec.Selector, ptr.Deref(w.Spec.Replicas, 1), w.Status.AvailableReplicas)
	}
	for _, w := range statefulSets.Items {
		count("statefulset", w.ObjectMeta, w.Spec.Selector, ptr.Deref(w.Spec.Replicas, 1), w.Status.AvailableReplicas)
	}
	for _, w := range daemonSets.Items {
		count("daemonset", w.ObjectMeta, w.Spec.Selector, w.Status.DesiredNumberScheduled, w.Status.NumberAvailable)
	}
	return lines, nil
}

// countAvailable counts the ready pods of a workload, but no more running ones than its status calls available. That status follows
// minReadySeconds, and `peer up` fails until it has caught up.
func countAvailable(ready []*corev1.Pod, selects labels.Selector, available int32) int32 {
	var running, exited int32
	for _, pod := range ready {
		switch {
		case !selects.Matches(labels.Set(pod.Labels)):
		case hasExited(pod):
			exited++
		default:
			running++
		}
	}
	return min(running, available) + exited
}

func hasExited(pod *corev1.Pod) bool {
	return slices.ContainsFunc(pod.Status.ContainerStatuses, func(s corev1.ContainerStatus) bool { return annotations.Exited(pod, &s) })
}

// readyPods returns, by namespace, the pods that are ready on a live node. A Compose service that has exited with 0 for good counts too.
func readyPods(pods []corev1.Pod, nodes []corev1.Node) map[string][]*corev1.Pod {
	live := map[string]bool{}
	for i, node := range nodes {
		live[node.Name] = !(&placement.Node{Object: &nodes[i]}).Lost()
	}
	ready := map[string][]*corev1.Pod{}
	for i := range pods {
		pod := &pods[i]
		condition := placement.PodCondition(pod, corev1.PodReady)
		isReady := condition != nil && condition.Status == corev1.ConditionTrue
		if (live[pod.Spec.NodeName] || exits.IsTombstone(pod)) && pod.DeletionTimestamp == nil && (isReady || hasExited(pod)) {
			ready[pod.Namespace] = append(ready[pod.Namespace], pod)
		}
	}
	return ready
}
