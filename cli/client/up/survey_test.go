package up

import (
	"maps"
	"testing"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"shoal/cli/client/compose"
)

const nodeAddress = "192.0.2.1"

func oneNode() compose.Cluster {
	return compose.Cluster{Nodes: []compose.Node{{Name: "one", Addresses: []string{nodeAddress}}}}
}

func TestDisplacedIngressStillWantsItsPorts(t *testing.T) {
	for name, test := range map[string]struct {
		class, address string
		want           bool
	}{
		"served":                       {"shoal", nodeAddress, true},
		"displaced":                    {"shoal", "", true},
		"at an address of the pool":    {"shoal", "192.0.2.200", false},
		"of another class, not served": {"nginx", "", false},
	} {
		ingress := networkingv1.Ingress{ObjectMeta: metav1.ObjectMeta{Namespace: "shop"}}
		ingress.Spec.IngressClassName = &test.class
		if test.address != "" {
			ingress.Status.LoadBalancer.Ingress = []networkingv1.IngressLoadBalancerIngress{{IP: test.address}}
		}
		cluster := oneNode()
		cluster.Ingresses = []networkingv1.Ingress{ingress}
		(&target{}).addPorts(&cluster, nil)
		if cluster.Gateway != test.want {
			t.Errorf("%s: Gateway = %t, want %t", name, cluster.Gateway, test.want)
		}
	}
}

func TestDisplacedServiceStillWantsItsPorts(t *testing.T) {
	balancer := func(name string, port int32) corev1.Service {
		return corev1.Service{
			ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: name},
			Spec:       corev1.ServiceSpec{Ports: []corev1.ServicePort{{Port: port, Protocol: corev1.ProtocolTCP}}},
		}
	}
	served, displaced, foreign := balancer("served", 81), balancer("displaced", 82), balancer("foreign", 83)
	served.Status.LoadBalancer.Ingress = []corev1.LoadBalancerIngress{{IP: nodeAddress}}
	foreign.Spec.LoadBalancerClass = new("example.com/balancer")
	balancers := []corev1.Service{served, displaced, foreign}
	cluster := oneNode()
	(&target{}).addPorts(&cluster, balancers)
	if want := map[string]string{"81/TCP": "shop/served"}; !maps.Equal(cluster.Ports, want) {
		t.Errorf("Ports = %v, want %v", cluster.Ports, want)
	}
	if want := map[string]string{"82/TCP": "shop/displaced"}; !maps.Equal(cluster.AwaitedPorts, want) {
		t.Errorf("AwaitedPorts = %v, want %v", cluster.AwaitedPorts, want)
	}
	cluster.AddressPool = true
	(&target{}).addPorts(&cluster, balancers)
	if len(cluster.AwaitedPorts) > 0 {
		t.Errorf("with a pool, AwaitedPorts = %v, want none", cluster.AwaitedPorts)
	}
}
