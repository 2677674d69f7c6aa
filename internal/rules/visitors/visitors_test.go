package visitors

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"shoal/internal/rules/guest"
	"shoal/internal/rules/nodehealth"
)

func nodeWith(name string, changes ...func(*corev1.Node)) *corev1.Node {
	node := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: name, Labels: map[string]string{}, Annotations: map[string]string{}}}
	node.Status.Conditions = []corev1.NodeCondition{{Type: corev1.NodeReady, Status: corev1.ConditionTrue}}
	for _, change := range changes {
		change(node)
	}
	return node
}

func cordon(n *corev1.Node) { n.Spec.Unschedulable = true }
func mark(n *corev1.Node)   { n.Annotations[WithdrawnAnnotation] = "2030-01-01T00:00:00Z" }
func lose(n *corev1.Node)   { n.Status.Conditions[0].Status = corev1.ConditionUnknown }

func judged(state nodehealth.State, cause nodehealth.Cause) func(*corev1.Node) {
	return func(n *corev1.Node) {
		nodehealth.Verdict{State: state, Cause: cause}.Apply(n, n.CreationTimestamp.Time)
	}
}

func tainted(key string) func(*corev1.Node) {
	return func(n *corev1.Node) { n.Spec.Taints = []corev1.Taint{{Key: key, Effect: corev1.TaintEffectNoExecute}} }
}

func TestReasons(t *testing.T) {
	for want, nodes := range map[Reason][]*corev1.Node{
		"": {
			nodeWith("ready"), nodeWith("a plain cordon", cordon), nodeWith("a mark that 0.5 left", mark),
			nodeWith("a slow disk", judged(nodehealth.Degraded, nodehealth.DiskSlow)),
		},
		Guest:     {nodeWith("guest", func(n *corev1.Node) { n.Labels[guest.Label] = "true" })},
		Down:      {nodeWith("lost", lose), nodeWith("tainted", tainted(corev1.TaintNodeUnreachable)), nodeWith("rebooting", cordon, mark, lose)},
		Unhealthy: {nodeWith("no tunnel", judged(nodehealth.Degraded, nodehealth.TunnelDown))},
		Excluded:  {nodeWith("excluded", cordon, mark, func(n *corev1.Node) { n.Labels[corev1.LabelNodeExcludeBalancers] = "" })},
		Withdrawn: {nodeWith("maintenance", cordon, mark), nodeWith("autoscaler", tainted(autoscalerTaint))},
	} {
		for _, node := range nodes {
			if got := Of(node); got != want {
				t.Errorf("%s: %q, want %q", node.Name, got, want)
			}
		}
	}
	if got := Of(nil); got != Gone {
		t.Errorf("without a Node: %q", got)
	}
}

func TestSelectKeepsTheLastNodeThatServes(t *testing.T) {
	ready, withdrawn, lost := nodeWith("ready"), nodeWith("withdrawn", cordon, mark), nodeWith("lost", lose)
	for want, nodes := range map[string][]*corev1.Node{"ready": {withdrawn, ready, lost}, "withdrawn": {lost, withdrawn}, "": {lost}} {
		got := ""
		for _, node := range Select(nodes) {
			got += node.Name
		}
		if got != want {
			t.Errorf("selected %q, want %q", got, want)
		}
	}
}

func TestAddresses(t *testing.T) {
	for _, c := range []struct{ external, public, want string }{
		{"", "", "[10.0.0.1 fd00::1]"},
		{"", "nonsense,2001:db8::1", "[10.0.0.1 2001:db8::1]"},
		{"", "203.0.113.1", "[203.0.113.1 fd00::1]"},
		{"198.51.100.1", "203.0.113.1", "[198.51.100.1 fd00::1]"},
	} {
		node := nodeWith("a")
		node.Annotations[PublicAnnotation] = c.public
		node.Status.Addresses = []corev1.NodeAddress{
			{Type: corev1.NodeInternalIP, Address: "10.0.0.1"}, {Type: corev1.NodeInternalIP, Address: "fd00::1"},
			{Type: corev1.NodeExternalIP, Address: c.external},
		}
		if got := fmt.Sprint(Addresses(node)); got != c.want {
			t.Errorf("%+v: %s", c, got)
		}
	}
	for text, want := range map[string]bool{"203.0.113.1": true, "2001:db8::1": true, "100.100.1.1": false, "fd00::1": false, "fe80::1": false} {
		if IsPublic(netip.MustParseAddr(text)) != want {
			t.Errorf("%s is public: %t", text, !want)
		}
	}
}

func TestPublish(t *testing.T) {
	parse := func(list string) (all []netip.Addr) {
		for text := range strings.FieldsSeq(list) {
			all = append(all, netip.MustParseAddr(text))
		}
		return all
	}
	others := parse("172.17.0.1 203.0.113.9 203.0.113.1 2001:db8::9 2001:db8::1 fd00::1")
	for own, want := range map[string]string{
		"10.0.0.1": "203.0.113.9,2001:db8::1", "198.51.100.1": "2001:db8::1", "198.51.100.1 2001:db8:1::1": "",
	} {
		if got := Publish(parse(own), others); got != want {
			t.Errorf("beside %s: got %q, want %q", own, got, want)
		}
	}
}
