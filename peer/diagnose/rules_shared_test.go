package diagnose

import (
	"fmt"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"

	"shoal/internal/rules/networks"
	"shoal/peer/state/records"
	"shoal/placement"
)

func onlyShop(_ *Kind, namespace string) bool { return namespace == "shop" }

func explanationOf(p *Snapshot, kind, name string) string {
	x, _ := p.Explain(Ref{Kind: kind, Namespace: "shop", Name: name})
	return fmt.Sprintf("%s: %s. %s Fix %s", x.Severity, x.Headline, x.Detail, x.Fix.Name)
}

func TestDisplacedGateway(t *testing.T) {
	c := cluster{}
	node := c.host("a", corev1.ConditionTrue)
	node.Annotations = map[string]string{records.GatewayPortsAnnotation: "80,443", placement.HostPortsAnnotation: "tcp/22,tcp/443,tcp/80"}
	c.site("shop", "web", "a")
	add(c, "GatewayClass", "", "shoal", &gatewayv1.GatewayClass{})
	edge := add(c, kindGateway, "shop", "edge", &gatewayv1.Gateway{
		Spec: gatewayv1.GatewaySpec{GatewayClassName: "shoal", Listeners: []gatewayv1.Listener{{Port: 80, Protocol: gatewayv1.HTTPProtocolType}}},
	})
	served := &Served{
		Ingresses: map[Ref][]Complaint{{Kind: kindIngress, Namespace: "shop", Name: "web"}: nil},
		OnNodes:   map[Ref]bool{refOf(kindGateway, edge): true},
	}
	observed := func() *Snapshot { return c.snapshot().With(Observed{Gateway: served}) }
	check := func(p *Snapshot, kind, name, want string) {
		t.Helper()
		if got := explanationOf(p, kind, name); !strings.Contains(got, want) {
			t.Errorf("no %q in %q", want, got)
		}
	}
	check(observed(), kindIngress, "web", "well: ")

	node.Annotations[records.GatewayPortsAnnotation] = "443"
	check(observed(), kindIngress, "web", "fails: Ingress shop/web is not served on port 80 of node a. A process of the host")

	pod := c.site("other", "proxy", "a").pods[0]
	pod.Spec.Containers[0].Ports = []corev1.ContainerPort{{ContainerPort: 80, HostPort: 80}}
	check(observed(), kindIngress, "web", "Pod other/proxy-0 has port 80 of node a, and gets the requests there. Fix proxy")
	check(observed(), kindGateway, "edge", "Pod other/proxy-0 has port 80")
	check(observed().Within(onlyShop), kindIngress, "web", "A pod of another namespace has port 80")
	if got := fmt.Sprint(observed().Problems()); !strings.Contains(got, "Pod other/proxy-0 has port 80") {
		t.Errorf("the problems are %s", got)
	}

	node.Labels = map[string]string{corev1.LabelNodeExcludeBalancers: ""}
	check(observed(), kindIngress, "web", "well: ")
}

func TestSharedNetwork(t *testing.T) {
	c := cluster{}
	join := func(namespace, offers string) {
		s := add(c, kindService, namespace, "network", &corev1.Service{Spec: corev1.ServiceSpec{ClusterIP: corev1.ClusterIPNone}})
		s.Annotations = map[string]string{networks.Annotation: `{"network":"backend","offers":{` + offers + `}}`}
	}
	join("shop", "")
	join("infra", `"db":"db"`)
	if got := explanationOf(c.snapshot().Within(onlyShop), kindService, "network"); !strings.Contains(got, "other projects: db (infra).") {
		t.Error(got)
	}
	join("blog", `"db":"db"`)
	if got := explanationOf(c.snapshot().Within(onlyShop), kindService, "network"); !strings.Contains(got, "have them: db (blog, infra).") {
		t.Error(got)
	}
	if problems := c.snapshot().Problems(); len(problems) > 0 {
		t.Errorf("the problems are %v", problems)
	}
}
