package controllers_test

import (
	"fmt"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/util/intstr"
	"k8s.io/client-go/dynamic"
	policyv1 "sigs.k8s.io/network-policy-api/apis/v1beta1"
)

// TestPolicyWithAMissingPortGetsAnEvent runs the controller against the API.
func TestPolicyWithAMissingPortGetsAnEvent(t *testing.T) {
	namespace(t, "ports")
	must(client.CoreV1().Pods("ports").Create(t.Context(), pod("web"), metav1.CreateOptions{}))(t)
	p := &networkingv1.NetworkPolicy{ObjectMeta: metav1.ObjectMeta{Name: "web"}, Spec: networkingv1.NetworkPolicySpec{
		Ingress: []networkingv1.NetworkPolicyIngressRule{{Ports: []networkingv1.NetworkPolicyPort{{Port: new(intstr.FromString("http"))}}}},
	}}
	must(client.NetworkingV1().NetworkPolicies("ports").Create(t.Context(), p, metav1.CreateOptions{}))(t)
	eventually(t, func() error {
		list, err := client.CoreV1().Events("ports").List(t.Context(), metav1.ListOptions{})
		if err != nil {
			return err
		}
		for _, event := range list.Items {
			if event.InvolvedObject.Kind == "NetworkPolicy" && event.Type == corev1.EventTypeWarning && event.Reason == "PortNotFound" && strings.Contains(event.Message, `"http" (TCP)`) {
				return nil
			}
		}
		return fmt.Errorf("%d events, and none of them says so", len(list.Items))
	})
}

// TestClusterPolicyStatus: the status says whether the policy is enforced as written.
func TestClusterPolicyStatus(t *testing.T) {
	policies := must(dynamic.NewForConfig(shared.Server.Loopback()))(t).Resource(
		schema.GroupVersionResource{Group: policyv1.GroupName, Version: policyv1.GroupVersion.Version, Resource: "clusternetworkpolicies"})
	p := &unstructured.Unstructured{Object: map[string]any{
		"apiVersion": policyv1.GroupName + "/" + policyv1.GroupVersion.Version, "kind": "ClusterNetworkPolicy", "metadata": map[string]any{"name": "quiet"},
		"spec": map[string]any{"tier": "Admin", "priority": int64(1), "subject": map[string]any{"namespaces": map[string]any{}}},
	}}
	eventually(t, func() error { // the kind is not served at once
		_, err := policies.Create(t.Context(), p, metav1.CreateOptions{})
		return err
	})
	eventually(t, func() error {
		stored, err := policies.Get(t.Context(), "quiet", metav1.GetOptions{})
		if err != nil {
			return err
		}
		status, _, err := unstructured.NestedSlice(stored.Object, "status", "conditions")
		if err == nil && (len(status) != 1 || status[0].(map[string]any)["type"] != "Accepted" || status[0].(map[string]any)["status"] != "True") {
			err = fmt.Errorf("its conditions are %v", status)
		}
		return err
	})
}
