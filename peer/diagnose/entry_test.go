package diagnose

import (
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"shoal/internal/rules/visitors"
	"shoal/peer/state/records"
)

func TestExplanationOfTheNodesAddresses(t *testing.T) {
	for _, test := range []struct{ address, unserved, want string }{
		{"10.0.0.1", "", "well: "},
		{"10.0.0.1", "203.0.113.7", "does not serve at 203.0.113.7; `peer set serve-addresses all`"},
		{"2001:db8::1", "", "has no address"},
	} {
		c := cluster{}
		node := c.host("a", corev1.ConditionTrue)
		node.Annotations = map[string]string{records.GatewayPortsAnnotation: "80", visitors.UnservedAnnotation: test.unserved}
		node.Status.Addresses = []corev1.NodeAddress{{Type: corev1.NodeInternalIP, Address: test.address}}
		c.site("shop", "web", "a").ingress.Status.LoadBalancer.Ingress = nil
		served := &Served{Ingresses: map[Ref][]Complaint{{Kind: kindIngress, Namespace: "shop", Name: "web"}: nil}}
		if got := explanationOf(c.snapshot().With(Observed{Gateway: served}), kindIngress, "web"); !strings.Contains(got, test.want) {
			t.Errorf("no %q in %q", test.want, got)
		}
	}
}
