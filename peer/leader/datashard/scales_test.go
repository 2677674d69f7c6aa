package datashard

import (
	"context"
	"fmt"
	"testing"

	policyv1 "k8s.io/api/policy/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/util/intstr"
	"k8s.io/client-go/dynamic"
)

// TestBudgetReadsTheScaleOfACustomResource: between an eviction and the operator's replacement, the budget knows that a pod is missing.
func TestBudgetReadsTheScaleOfACustomResource(t *testing.T) {
	f := newFixture(t, map[string]string{"node-a": "4"})
	namespace := f.namespace(t)
	owner := makeScalable(t, namespace, 3)
	for i := range 3 {
		pod := f.place(t, namespace, fmt.Sprint("db-", i), "node-a", true)
		pod.OwnerReferences = []metav1.OwnerReference{*metav1.NewControllerRef(owner, owner.GroupVersionKind())}
		if _, err := f.client.CoreV1().Pods(namespace).Update(t.Context(), pod, metav1.UpdateOptions{}); err != nil {
			t.Fatal(err)
		}
	}
	_, err := f.client.PolicyV1().PodDisruptionBudgets(namespace).Create(t.Context(), &policyv1.PodDisruptionBudget{
		ObjectMeta: metav1.ObjectMeta{Name: "guard"},
		Spec: policyv1.PodDisruptionBudgetSpec{Selector: &metav1.LabelSelector{MatchLabels: map[string]string{"app": "x"}},
			MaxUnavailable: new(intstr.FromInt32(1))},
	}, metav1.CreateOptions{})
	if err != nil {
		t.Fatal(err)
	}
	status := func(healthy, allowed int32) {
		t.Helper()
		await(t, func() string {
			b, err := f.client.PolicyV1().PodDisruptionBudgets(namespace).Get(t.Context(), "guard", metav1.GetOptions{})
			if s := b.Status; err != nil || s.ObservedGeneration != b.Generation || s.ExpectedPods != 3 || s.CurrentHealthy != healthy || s.DisruptionsAllowed != allowed {
				return fmt.Sprintf("%v, %+v", err, s)
			}
			return ""
		})
	}
	status(3, 1)
	if err := f.client.CoreV1().Pods(namespace).Delete(t.Context(), "db-0", metav1.DeleteOptions{GracePeriodSeconds: new(int64(0))}); err != nil {
		t.Fatal(err)
	}
	status(2, 0)
	err = f.client.PolicyV1().Evictions(namespace).Evict(t.Context(), &policyv1.Eviction{ObjectMeta: metav1.ObjectMeta{Name: "db-1", Namespace: namespace}})
	if !apierrors.IsTooManyRequests(err) {
		t.Errorf("the second eviction: %v", err)
	}
}

// makeScalable creates a kind with a scale subresource, and an object of it with so many replicas.
func makeScalable(t *testing.T, namespace string, replicas int64) *unstructured.Unstructured {
	t.Helper()
	client, err := dynamic.NewForConfig(testCluster.Server.Loopback())
	if err != nil {
		t.Fatal(err)
	}
	kinds := client.Resource(schema.GroupVersionResource{Group: "apiextensions.k8s.io", Version: "v1", Resource: "customresourcedefinitions"})
	open := map[string]any{"type": "object", "x-kubernetes-preserve-unknown-fields": true}
	_, err = kinds.Create(t.Context(), &unstructured.Unstructured{Object: map[string]any{
		"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition", "metadata": map[string]any{"name": "databases.example.com"},
		"spec": map[string]any{
			"group": "example.com", "scope": "Namespaced", "names": map[string]any{"plural": "databases", "kind": "Database"},
			"versions": []any{map[string]any{
				"name": "v1", "served": true, "storage": true, "schema": map[string]any{"openAPIV3Schema": open},
				"subresources": map[string]any{"scale": map[string]any{"specReplicasPath": ".spec.replicas", "statusReplicasPath": ".status.replicas"}},
			}},
		},
	}}, metav1.CreateOptions{})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = kinds.Delete(context.Background(), "databases.example.com", metav1.DeleteOptions{}) })
	var made *unstructured.Unstructured
	await(t, func() string { // until the kind is served
		made, err = client.Resource(schema.GroupVersionResource{Group: "example.com", Version: "v1", Resource: "databases"}).Namespace(namespace).Create(
			t.Context(), &unstructured.Unstructured{Object: map[string]any{
				"apiVersion": "example.com/v1", "kind": "Database", "metadata": map[string]any{"name": "db"}, "spec": map[string]any{"replicas": replicas},
			}}, metav1.CreateOptions{})
		if err != nil {
			return err.Error()
		}
		return ""
	})
	return made
}
