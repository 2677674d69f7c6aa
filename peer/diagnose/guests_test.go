package diagnose

import (
	"encoding/json"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"shoal/internal/rules/guest"
	"shoal/runtime/stats"
)

func TestGuestsAreNamedAsTheCause(t *testing.T) {
	c, guests := cluster{}, map[string]string{guest.Label: "true"}
	c.host("a", corev1.ConditionTrue)
	c.host("g", corev1.ConditionTrue).Labels = guests
	add(c, "Namespace", "", "shop", &corev1.Namespace{})
	add(c, "DaemonSet", "shop", "agent", &appsv1.DaemonSet{}).Spec.Template.Spec.NodeSelector = guests
	c.pod("shop", "waits", "", "1Mi").Spec.NodeSelector = guests
	service := c.site("edge", "web", "g").service
	service.Spec.Type, service.Spec.ExternalTrafficPolicy = corev1.ServiceTypeLoadBalancer, corev1.ServiceExternalTrafficPolicyLocal
	const label = "peer label namespace shop shoal.io/guests=true"
	for ref, want := range map[Ref]string{
		{Kind: "DaemonSet", Namespace: "shop", Name: "agent"}: "has not opted in to guests (" + label,
		{Kind: "Pod", Namespace: "shop", Name: "waits"}:       label,
		{Kind: kindService, Namespace: "edge", Name: "web"}:   "guests serve no LoadBalancer address",
	} {
		p := c.snapshot()
		e, pod := p.Explain(ref)
		if ref.Kind == "Pod" {
			p.Placing(e, pod, p, stats.Minute{})
		}
		if said, _ := json.Marshal(e); !strings.Contains(string(said), want) {
			t.Errorf("%v: want %q in %s", ref, want, said)
		}
	}
}
