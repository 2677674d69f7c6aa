package datashard

import (
	"fmt"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"shoal/placement"
)

// TestLoadBalancerAddresses: the API accepts the leader's status, and clears the addresses when the Service no longer needs them.
func TestLoadBalancerAddresses(t *testing.T) {
	f := newFixture(t, map[string]string{"outer": "1"})
	nodes := f.client.CoreV1().Nodes()
	node, err := nodes.Get(t.Context(), "outer", metav1.GetOptions{})
	if err != nil {
		t.Fatal(err)
	}
	node.Annotations = map[string]string{placement.HostPortsAnnotation: "tcp/22"}
	if node, err = nodes.Update(t.Context(), node, metav1.UpdateOptions{}); err != nil {
		t.Fatal(err)
	}
	node.Status.Addresses = []corev1.NodeAddress{{Type: corev1.NodeInternalIP, Address: "192.0.2.1"}}
	if _, err = nodes.UpdateStatus(t.Context(), node, metav1.UpdateOptions{}); err != nil {
		t.Fatal(err)
	}
	services := f.client.CoreV1().Services(f.namespace(t))
	web := &corev1.Service{
		ObjectMeta: metav1.ObjectMeta{Name: "web"},
		Spec:       corev1.ServiceSpec{Type: corev1.ServiceTypeLoadBalancer, Ports: []corev1.ServicePort{{Port: 80}}},
	}
	if _, err := services.Create(t.Context(), web, metav1.CreateOptions{}); err != nil {
		t.Fatal(err)
	}
	has := func(want int) {
		t.Helper()
		await(t, func() string {
			if web, err = services.Get(t.Context(), "web", metav1.GetOptions{}); err != nil {
				t.Fatal(err)
			}
			got := web.Status.LoadBalancer.Ingress
			if len(got) != want || want > 0 && (got[0].IP != "192.0.2.1" || *got[0].IPMode != corev1.LoadBalancerIPModeProxy) {
				return fmt.Sprintf("its addresses are %v, want %d", got, want)
			}
			return ""
		})
	}
	has(1)
	web.Spec.Type = corev1.ServiceTypeClusterIP
	if _, err := services.Update(t.Context(), web, metav1.UpdateOptions{}); err != nil {
		t.Fatal(err)
	}
	has(0)
	web.Spec.Type = corev1.ServiceTypeLoadBalancer
	if _, err := services.Update(t.Context(), web, metav1.UpdateOptions{}); err != nil {
		t.Fatal(err)
	}
	has(1)
}
