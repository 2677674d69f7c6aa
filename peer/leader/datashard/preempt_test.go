package datashard

import (
	"context"
	"fmt"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	schedulingv1 "k8s.io/api/scheduling/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"shoal/internal/testkit/polling"
	"shoal/placement"
)

// TestPreemption: the victim gets the reason, and the capacity is held for the preemptor until it is free.
func TestPreemption(t *testing.T) {
	f := newFixture(t, map[string]string{"only": "64"})
	namespace := f.namespace(t)
	class := &schedulingv1.PriorityClass{ObjectMeta: metav1.ObjectMeta{GenerateName: "high-"}, Value: 1000}
	class, err := f.client.SchedulingV1().PriorityClasses().Create(t.Context(), class, metav1.CreateOptions{})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = f.client.SchedulingV1().PriorityClasses().Delete(context.Background(), class.Name, metav1.DeleteOptions{})
	})
	create := func(name, priority string) {
		t.Helper()
		pod := &corev1.Pod{
			ObjectMeta: metav1.ObjectMeta{Name: name},
			Spec: corev1.PodSpec{PriorityClassName: priority, Containers: []corev1.Container{{
				// Pods left from other tests do not use this port.
				Name: "main", Image: "x", Ports: []corev1.ContainerPort{{ContainerPort: 7007, HostPort: 7007}},
			}}},
		}
		polling.Soon(t, "admission knows the pod's class", func(ctx context.Context) error {
			_, err := f.client.CoreV1().Pods(namespace).Create(ctx, pod, metav1.CreateOptions{})
			return err
		})
	}
	get := func(name string) *corev1.Pod {
		t.Helper()
		pod, err := f.client.CoreV1().Pods(namespace).Get(t.Context(), name, metav1.GetOptions{})
		if err != nil {
			t.Fatal(err)
		}
		return pod
	}
	create("low", "")
	await(t, func() string {
		if node := get("low").Spec.NodeName; node != "only" {
			return fmt.Sprintf("the low pod is on %q: %+v", node, get("low").Status.Conditions)
		}
		return ""
	})
	create("high", class.Name)
	await(t, func() string {
		low, high := get("low"), get("high")
		why := placement.PodCondition(low, corev1.DisruptionTarget)
		if low.DeletionTimestamp == nil || why == nil || why.Reason != corev1.PodReasonPreemptionByScheduler {
			return fmt.Sprintf("the victim: deleted %v, condition %v", low.DeletionTimestamp, why)
		}
		if high.Status.NominatedNodeName != "only" || high.Spec.NodeName != "" {
			return fmt.Sprintf("nominated to %q, on %q", high.Status.NominatedNodeName, high.Spec.NodeName)
		}
		return ""
	})
	// The node has stopped the victim.
	zero := int64(0)
	f.ledgers["only"].Remove(get("low").UID)
	if err := f.client.CoreV1().Pods(namespace).Delete(t.Context(), "low", metav1.DeleteOptions{GracePeriodSeconds: &zero}); err != nil {
		t.Fatal(err)
	}
	await(t, func() string {
		if node := get("high").Spec.NodeName; node != "only" {
			return fmt.Sprintf("the high pod is on %q", node)
		}
		return ""
	})
}

// TestPreemptionAcrossNamespaces: a critical pod preempts the cluster's lowest-priority pod. That pod is in another shard, on a node from which the
// preemptor's leader has never requested a reservation.
func TestPreemptionAcrossNamespaces(t *testing.T) {
	f := newFixture(t, map[string]string{"n1": "1", "n2": "1", "n3": "1"})
	others, own := f.namespace(t), f.namespace(t)
	shardOf := func(namespace string) uint64 {
		shard, err := f.directory.Locate(t.Context(), namespace)
		if err != nil {
			t.Fatal(err)
		}
		return shard
	}
	for range 20 {
		if shardOf(own) != shardOf(others) {
			break
		}
		own = f.namespace(t)
	}
	if shardOf(own) == shardOf(others) {
		t.Fatal("all namespaces are in one shard")
	}
	create := func(namespace, name, node string, priority int32) {
		t.Helper()
		class := &schedulingv1.PriorityClass{ObjectMeta: metav1.ObjectMeta{Name: name + "-" + namespace}, Value: priority}
		if _, err := f.client.SchedulingV1().PriorityClasses().Create(t.Context(), class, metav1.CreateOptions{}); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() {
			_ = f.client.SchedulingV1().PriorityClasses().Delete(context.Background(), class.Name, metav1.DeleteOptions{})
		})
		pod := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: name, Labels: map[string]string{"app": name}}, Spec: corev1.PodSpec{
			PriorityClassName: class.Name, Containers: []corev1.Container{{Name: "main", Image: "x", Resources: corev1.ResourceRequirements{
				Requests: corev1.ResourceList{corev1.ResourceCPU: resource.MustParse("1")},
			}}},
		}}
		if node != "" {
			pod.Spec.NodeSelector = map[string]string{corev1.LabelHostname: node}
		}
		await(t, func() string { // admission sees the PriorityClass slightly later, as upstream
			_, err := f.client.CoreV1().Pods(namespace).Create(t.Context(), pod, metav1.CreateOptions{})
			if err != nil && strings.Contains(err.Error(), "no PriorityClass") {
				return err.Error()
			}
			if err != nil {
				t.Fatal(err)
			}
			return ""
		})
	}
	bound := func(namespace, name, node string) *corev1.Pod {
		t.Helper()
		var pod *corev1.Pod
		await(t, func() string {
			var err error
			if pod, err = f.client.CoreV1().Pods(namespace).Get(t.Context(), name, metav1.GetOptions{}); err != nil || pod.Spec.NodeName != node {
				return fmt.Sprintf("%s is not on %s: %v %+v", name, node, err, pod.Status.Conditions)
			}
			return ""
		})
		return pod
	}
	for node, name := range map[string]string{"n1": "medium-1", "n2": "low", "n3": "medium-3"} {
		create(others, name, node, map[bool]int32{true: 1, false: 50}[name == "low"])
		f.ledgers[node].Upsert(bound(others, name, node))
	}
	create(own, "critical", "", 1000)
	await(t, func() string {
		low, err := f.client.CoreV1().Pods(others).Get(t.Context(), "low", metav1.GetOptions{})
		if err != nil || low.DeletionTimestamp == nil {
			return fmt.Sprintf("the least important pod stays: %v", err)
		}
		return ""
	})
	for _, pod := range f.pods(t, others) {
		if pod.Name != "low" && pod.DeletionTimestamp != nil {
			t.Errorf("%s goes too", pod.Name)
		}
		if pod.Name == "low" {
			f.ledgers["n2"].Remove(pod.UID)
			if err := f.client.CoreV1().Pods(others).Delete(t.Context(), pod.Name, metav1.DeleteOptions{GracePeriodSeconds: new(int64)}); err != nil {
				t.Fatal(err)
			}
		}
	}
	bound(own, "critical", "n2")
}
