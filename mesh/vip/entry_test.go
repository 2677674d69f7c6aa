package vip

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"

	"shoal/internal/rules/visitors"
	"shoal/mesh/services"
)

// outerFronts lists the fronts outside the Service CIDR. A star marks those that yield to a process of the host.
func outerFronts(fronts []Front) string {
	var texts []string
	for _, f := range fronts {
		if !testNode().ServiceCIDR.Contains(f.Key.Addr) {
			texts = append(texts, fmt.Sprintf("%s:%d%s", f.Key.Addr, f.Key.Port, map[bool]string{true: "*"}[f.Shared]))
		}
	}
	slices.Sort(texts)
	return strings.Join(texts, " ")
}

func nodeWithEntry(entry Entry) Node {
	node := testNode()
	node.Entry = entry
	node.Further = []netip.Addr{netip.MustParseAddr("203.0.113.7"), netip.MustParseAddr("169.254.20.10"), netip.MustParseAddr("2001:db8::7")}
	return node
}

func TestEntryOfLoadBalancers(t *testing.T) {
	const nodePort = "192.0.2.1:30080"
	open, all := Entry{Open: true}, Entry{Open: true, AllAddresses: true}
	for name, c := range map[string]struct {
		entry          Entry
		listed, want   string
		local, foreign bool
	}{
		"listed":                  {entry: open, listed: "192.0.2.1", want: nodePort + " 192.0.2.1:80*"},
		"withdrawn":               {entry: open, listed: "192.0.2.2", want: nodePort + " 192.0.2.1:80*"},
		"excluded, or a guest":    {listed: "192.0.2.2", want: nodePort},
		"Local without endpoints": {entry: all, listed: "192.0.2.2", local: true, want: nodePort},
		"another controller's":    {entry: all, listed: "192.0.2.2", foreign: true, want: nodePort},
		"all addresses":           {entry: all, listed: "203.0.113.7", want: nodePort + " 192.0.2.1:80* 203.0.113.7:80*"},
	} {
		s := service(func(spec *corev1.ServiceSpec) {
			spec.Type = corev1.ServiceTypeLoadBalancer
			spec.Ports[0].NodePort = 30080
			spec.LoadBalancerSourceRanges = []string{"198.51.100.0/24"}
			if c.local {
				spec.ExternalTrafficPolicy = corev1.ServiceExternalTrafficPolicyLocal
			}
		})
		s.Status.LoadBalancer.Ingress = []corev1.LoadBalancerIngress{{IP: c.listed, IPMode: new(corev1.LoadBalancerIPModeProxy)}}
		if !c.foreign {
			s.Annotations = map[string]string{visitors.ServiceAnnotation: c.listed}
		}
		fronts := Compile(services.Service{Service: s, Slices: []*discoveryv1.EndpointSlice{slice(endpoint("10.32.8.2", "n2", nil))}},
			nodeWithEntry(c.entry))
		if got := outerFronts(fronts); got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
		if slices.ContainsFunc(fronts, func(f Front) bool { return f.Shared && len(f.Sources) == 0 }) {
			t.Errorf("%s: a front ignores the source ranges", name)
		}
	}
}

func TestEntryKeepsAHostIPPrivate(t *testing.T) {
	pod := netip.MustParseAddr("10.32.7.2")
	ports := []HostPort{{Port: 80, PodIP: pod, PodPort: 80}, {HostIP: netip.MustParseAddr("192.0.2.1"), Port: 5432, PodIP: pod, PodPort: 5432}}
	for all, want := range map[bool]string{false: "192.0.2.1:5432 192.0.2.1:80", true: "192.0.2.1:5432 192.0.2.1:80 203.0.113.7:80*"} {
		if got := outerFronts(CompileHostPorts(ports, nodeWithEntry(Entry{AllAddresses: all}))); got != want {
			t.Errorf("with all addresses %t: got %q, want %q", all, got, want)
		}
	}
}

func TestStrandedServices(t *testing.T) {
	near, far := endpoint("10.32.7.2", "n1", nil), endpoint("10.32.8.2", "n2", nil)
	for i, c := range []struct {
		endpoints []discoveryv1.Endpoint
		want      bool
	}{{nil, false}, {[]discoveryv1.Endpoint{near, far}, false}, {[]discoveryv1.Endpoint{far, endpoint("10.32.7.2", "n1", unready)}, true}} {
		if isStranded(services.Service{Slices: []*discoveryv1.EndpointSlice{slice(c.endpoints...)}}, map[string]bool{"n2": true}) != c.want {
			t.Errorf("case %d: want %t", i, c.want)
		}
	}
}
