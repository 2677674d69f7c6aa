package vip

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"pgregory.net/rapid"

	"shoal/mesh/services"
)

func testNode() Node {
	return Node{
		Name: "n1", Zone: "east", IPs: []netip.Addr{netip.MustParseAddr("192.0.2.1")},
		PodCIDR: netip.MustParsePrefix("10.32.7.0/24"), ClusterCIDR: netip.MustParsePrefix("10.32.0.0/12"),
		ServiceCIDR: netip.MustParsePrefix("10.96.0.0/16"),
	}
}

// service returns a Service with one port, 80 → 8080/TCP, at 10.96.0.10.
func service(change func(*corev1.ServiceSpec)) *corev1.Service {
	s := &corev1.Service{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "web"}}
	s.Spec = corev1.ServiceSpec{
		Type: corev1.ServiceTypeClusterIP, ClusterIP: "10.96.0.10", ClusterIPs: []string{"10.96.0.10"},
		Ports: []corev1.ServicePort{{Name: "http", Protocol: corev1.ProtocolTCP, Port: 80}},
	}
	if change != nil {
		change(&s.Spec)
	}
	return s
}

func slice(endpoints ...discoveryv1.Endpoint) *discoveryv1.EndpointSlice {
	return &discoveryv1.EndpointSlice{
		ObjectMeta: metav1.ObjectMeta{
			Namespace: "default", Name: "web-x", Labels: map[string]string{discoveryv1.LabelServiceName: "web"},
		},
		AddressType: discoveryv1.AddressTypeIPv4,
		Ports:       []discoveryv1.EndpointPort{{Name: new("http"), Port: new(int32(8080)), Protocol: new(corev1.ProtocolTCP)}},
		Endpoints:   endpoints,
	}
}

func endpoint(addr, node string, change func(*discoveryv1.Endpoint)) discoveryv1.Endpoint {
	e := discoveryv1.Endpoint{Addresses: []string{addr}, NodeName: &node}
	if change != nil {
		change(&e)
	}
	return e
}

func unready(e *discoveryv1.Endpoint) { e.Conditions.Ready = new(false) }

func terminating(e *discoveryv1.Endpoint) {
	e.Conditions = discoveryv1.EndpointConditions{Ready: new(false), Serving: new(true), Terminating: new(true)}
}

func hinted(zones ...string) func(*discoveryv1.Endpoint) {
	return func(e *discoveryv1.Endpoint) {
		e.Hints = &discoveryv1.EndpointHints{}
		for _, z := range zones {
			e.Hints.ForZones = append(e.Hints.ForZones, discoveryv1.ForZone{Name: z})
		}
	}
}

// describe returns the outcomes of a client's connections to a Service, as Memory computes them.
func describe(t *testing.T, s *corev1.Service, client string, slices ...*discoveryv1.EndpointSlice) string {
	t.Helper()
	memory := &Memory{}
	proxy, err := Open(t.Context(), Config{Node: testNode(), Ruleset: memory})
	if err != nil {
		t.Fatal(err)
	}
	batch := services.Batch{Services: []*corev1.Service{s}, Slices: slices, Full: true}
	if err := proxy.Sync(t.Context(), batch); err != nil {
		t.Fatal(err)
	}
	var out []string
	for _, addr := range []string{"10.96.0.10:80", "192.0.2.1:30080", "198.51.100.7:80"} {
		at := netip.MustParseAddrPort(addr)
		outcome, targets := memory.Lookup(netip.MustParseAddr(client), FrontKey{at.Addr(), TCP, at.Port()})
		switch outcome {
		case Unmatched:
			out = append(out, "-")
		case Refused:
			out = append(out, "refused")
		case Dropped:
			out = append(out, "dropped")
		case Translated:
			var last []string
			for _, target := range targets {
				last = append(last, fmt.Sprint(target.Addr().AsSlice()[3]))
			}
			out = append(out, strings.Join(last, ","))
		}
	}
	return strings.Join(out, " ")
}

// Each case gives the result at the cluster IP, the NodePort and the external IP: the last bytes of the targets' addresses, or the outcome.
func TestEndpointSelection(t *testing.T) {
	const inside, outside = "10.33.0.9", "203.0.113.5"
	exposed := func(s *corev1.ServiceSpec) {
		s.Type, s.Ports[0].NodePort, s.ExternalIPs = corev1.ServiceTypeNodePort, 30080, []string{"198.51.100.7"}
	}
	both := func(changes ...func(*corev1.ServiceSpec)) func(*corev1.ServiceSpec) {
		return func(s *corev1.ServiceSpec) {
			for _, change := range changes {
				change(s)
			}
		}
	}
	externalLocal := func(s *corev1.ServiceSpec) { s.ExternalTrafficPolicy = corev1.ServiceExternalTrafficPolicyLocal }
	internalLocal := func(s *corev1.ServiceSpec) {
		s.InternalTrafficPolicy = new(corev1.ServiceInternalTrafficPolicyLocal)
	}
	local, remote := endpoint("10.32.7.2", "n1", nil), endpoint("10.32.8.3", "n2", nil)
	for _, c := range []struct {
		name, client, want string
		change             func(*corev1.ServiceSpec)
		endpoints          []discoveryv1.Endpoint
	}{
		{"cluster IP", inside, "2,3 - -", nil, []discoveryv1.Endpoint{local, remote}},
		{"no endpoints", inside, "refused refused refused", exposed, nil},
		{"only unready", inside, "refused refused refused", exposed, []discoveryv1.Endpoint{endpoint("10.32.7.2", "n1", unready)}},
		{"unready endpoints are skipped", inside, "3 3 3", exposed, []discoveryv1.Endpoint{endpoint("10.32.7.2", "n1", unready), remote}},
		{"terminating only while none is ready", inside, "3 3 3", exposed,
			[]discoveryv1.Endpoint{endpoint("10.32.7.2", "n1", terminating), remote}},
		{"terminating as a last resort", inside, "2 2 2", exposed,
			[]discoveryv1.Endpoint{endpoint("10.32.7.2", "n1", terminating), endpoint("10.32.8.3", "n2", unready)}},
		{"from outside", outside, "2,3 2,3 2,3", exposed, []discoveryv1.Endpoint{local, remote}},
		{"external policy Local from outside", outside, "2,3 2 2", both(exposed, externalLocal), []discoveryv1.Endpoint{local, remote}},
		{"external policy Local from inside", inside, "2,3 2,3 2,3", both(exposed, externalLocal), []discoveryv1.Endpoint{local, remote}},
		{"external policy Local, none local", outside, "3 dropped dropped", both(exposed, externalLocal), []discoveryv1.Endpoint{remote}},
		{"external policy Local, none local, from inside", inside, "3 3 3", both(exposed, externalLocal), []discoveryv1.Endpoint{remote}},
		{"external policy Local, none at all", outside, "refused refused refused", both(exposed, externalLocal), nil},
		{"external policy Local keeps a terminating local endpoint", outside, "3 2 2", both(exposed, externalLocal),
			[]discoveryv1.Endpoint{endpoint("10.32.7.2", "n1", terminating), remote}},
		{"internal policy Local", inside, "2 2,3 2,3", both(exposed, internalLocal), []discoveryv1.Endpoint{local, remote}},
		{"internal policy Local, none local", inside, "dropped 3 3", both(exposed, internalLocal), []discoveryv1.Endpoint{remote}},
		{"zone hints", inside, "2 - -", nil, []discoveryv1.Endpoint{
			endpoint("10.32.7.2", "n1", hinted("east")), endpoint("10.32.8.3", "n2", hinted("west"))}},
		{"zone hints for others only", inside, "2,3 - -", nil, []discoveryv1.Endpoint{
			endpoint("10.32.7.2", "n1", hinted("west")), endpoint("10.32.8.3", "n2", hinted("west"))}},
		{"zone hints incomplete", inside, "2,3 - -", nil, []discoveryv1.Endpoint{endpoint("10.32.7.2", "n1", hinted("east")), remote}},
		{"headless", inside, "refused - -", func(s *corev1.ServiceSpec) { s.ClusterIP, s.ClusterIPs = "None", []string{"None"} },
			[]discoveryv1.Endpoint{local}},
		{"external name", inside, "refused - -", func(s *corev1.ServiceSpec) { s.Type = corev1.ServiceTypeExternalName },
			[]discoveryv1.Endpoint{local}},
		{"one endpoint twice", inside, "2 - -", nil, []discoveryv1.Endpoint{local, local}},
	} {
		t.Run(c.name, func(t *testing.T) {
			if got := describe(t, service(c.change), c.client, slice(c.endpoints...)); got != c.want {
				t.Errorf("got %q, want %q", got, c.want)
			}
		})
	}
}

func TestProxyNameAndHeadlessLabels(t *testing.T) {
	const inside = "10.33.0.9"
	otherProxy := service(nil)
	otherProxy.Labels = map[string]string{"service.kubernetes.io/service-proxy-name": "another"}
	if got := describe(t, otherProxy, inside, slice(endpoint("10.32.7.2", "n1", nil))); got != "refused - -" {
		t.Errorf("a Service of another proxy: %s, want no fronts", got)
	}
	headless := slice(endpoint("10.32.8.3", "n2", nil))
	headless.Name, headless.Labels[corev1.IsHeadlessService] = "web-y", ""
	if got := describe(t, service(nil), inside, slice(endpoint("10.32.7.2", "n1", nil)), headless); got != "2 - -" {
		t.Errorf("with a slice of a headless Service: %s, want only the other slice's endpoint", got)
	}
}

func TestLoadBalancerAddresses(t *testing.T) {
	s := service(func(s *corev1.ServiceSpec) { s.Type = corev1.ServiceTypeLoadBalancer })
	s.Status.LoadBalancer.Ingress = []corev1.LoadBalancerIngress{
		{IP: "198.51.100.7"}, {IP: "198.51.100.8", IPMode: new(corev1.LoadBalancerIPModeProxy)}, {Hostname: "lb.example"},
	}
	var addrs []string
	for _, f := range Compile(services.Service{Service: s, Slices: []*discoveryv1.EndpointSlice{slice()}}, testNode()) {
		addrs = append(addrs, f.Key.String())
	}
	if want := []string{"10.96.0.10:80/tcp", "198.51.100.7:80/tcp"}; !slices.Equal(addrs, want) {
		t.Errorf("got %v, want %v", addrs, want)
	}
}

// A node serves only its own addresses, not those of other nodes, and never its reserved ports.
func TestNodeAddresses(t *testing.T) {
	s := service(func(s *corev1.ServiceSpec) {
		s.Type, s.ExternalIPs = corev1.ServiceTypeLoadBalancer, []string{"192.0.2.1", "192.0.2.2", "198.51.100.1", "198.51.100.2"}
		s.Ports = append(s.Ports, corev1.ServicePort{Name: "ssh", Port: 22}, corev1.ServicePort{Name: "api", Port: 7443},
			corev1.ServicePort{Name: "tunnel", Port: 51820, Protocol: corev1.ProtocolUDP, NodePort: 31820})
	})
	s.Status.LoadBalancer.Ingress = []corev1.LoadBalancerIngress{
		{IP: "192.0.2.1", IPMode: new(corev1.LoadBalancerIPModeProxy)}, {IP: "192.0.2.2", IPMode: new(corev1.LoadBalancerIPModeProxy)},
		{IP: "192.0.2.3"},
	}
	node := testNode()
	node.Reserved = []uint16{22, 7443, 51820, 31820}
	node.Further = []netip.Addr{netip.MustParseAddr("198.51.100.1")}
	node.Others = map[netip.Addr]bool{}
	for _, other := range []string{"192.0.2.2", "192.0.2.3", "198.51.100.2"} {
		node.Others[netip.MustParseAddr(other)] = true
	}
	found := map[string]bool{}
	for _, f := range Compile(services.Service{Service: s, Slices: []*discoveryv1.EndpointSlice{slice()}}, node) {
		found[f.Key.String()] = f.Shared
	}
	want := map[string]bool{
		"10.96.0.10:80/tcp": false, "10.96.0.10:22/tcp": false, "10.96.0.10:7443/tcp": false, "10.96.0.10:51820/udp": false,
		"192.0.2.1:80/tcp": true, "198.51.100.1:80/tcp": true,
	}
	if !maps.Equal(found, want) {
		t.Errorf("got %v, want %v", found, want)
	}
}

// A user who can create Services cannot hijack an address by listing it, however the Services' names sort.
func TestExternalIPsCannotHijackAddresses(t *testing.T) {
	memory := &Memory{}
	proxy, err := Open(t.Context(), Config{Node: testNode(), Ruleset: memory})
	if err != nil {
		t.Fatal(err)
	}
	newService := func(name, age string, change func(*corev1.Service)) *corev1.Service {
		since, err := time.Parse(time.DateOnly, age)
		if err != nil {
			t.Fatal(err)
		}
		s := service(nil)
		s.Name, s.CreationTimestamp = name, metav1.NewTime(since)
		change(s)
		return s
	}
	at := func(name string, last byte) *discoveryv1.EndpointSlice {
		s := slice(endpoint(netip.AddrFrom4([4]byte{10, 32, 7, last}).String(), "n1", nil))
		s.Name, s.Labels[discoveryv1.LabelServiceName] = name+"-x", name
		return s
	}
	hijacker := newService("a-greedy", "2020-01-01", func(s *corev1.Service) {
		s.Spec.ClusterIP, s.Spec.ClusterIPs = "10.96.0.66", []string{"10.96.0.66"}
		s.Spec.ExternalIPs = []string{"10.96.0.10", "10.32.7.9", "198.51.100.7", "198.51.100.8", "192.0.2.2"}
	})
	owner := newService("b-owner", "2021-01-01", func(s *corev1.Service) {
		s.Spec.Type = corev1.ServiceTypeLoadBalancer
		s.Status.LoadBalancer.Ingress = []corev1.LoadBalancerIngress{{IP: "198.51.100.7"}}
	})
	late := newService("a-late", "2022-01-01", func(s *corev1.Service) {
		s.Spec.ClusterIP, s.Spec.ClusterIPs = "10.96.0.67", []string{"10.96.0.67"}
		s.Spec.ExternalIPs = []string{"198.51.100.8"}
	})
	batch := services.Batch{
		Services: []*corev1.Service{hijacker, owner, late},
		Slices:   []*discoveryv1.EndpointSlice{at("a-greedy", 66), at("b-owner", 10), at("a-late", 67)}, Full: true,
	}
	if err := proxy.Sync(t.Context(), batch); err != nil {
		t.Fatal(err)
	}
	expect := func(when string, want map[string]string) {
		t.Helper()
		for address, served := range want {
			_, targets := memory.Lookup(netip.MustParseAddr("10.32.7.99"), FrontKey{netip.MustParseAddr(address), TCP, 80})
			if got := fmt.Sprint(targets); got != served {
				t.Errorf("%s, %s is served by %s, want %s", when, address, got, served)
			}
		}
	}
	const hijackers, owners, none = "[10.32.7.66:8080]", "[10.32.7.10:8080]", "[]"
	expect("at first", map[string]string{
		"10.96.0.10": owners, "10.32.7.9": none, "198.51.100.7": owners, "198.51.100.8": hijackers, "192.0.2.2": hijackers,
	})
	// A node with that address joins.
	if err := proxy.SetAddresses(t.Context(), nil, map[netip.Addr]bool{netip.MustParseAddr("192.0.2.2"): true}); err != nil {
		t.Fatal(err)
	}
	expect("with another node", map[string]string{"192.0.2.2": none, "198.51.100.8": hijackers})
	if err := proxy.Sync(t.Context(), services.Batch{Services: []*corev1.Service{newService("a-greedy", "2020-01-01", func(s *corev1.Service) {
		s.Spec.ClusterIP, s.Spec.ClusterIPs = "10.96.0.66", []string{"10.96.0.66"}
	})}}); err != nil {
		t.Fatal(err)
	}
	expect("after its release", map[string]string{"198.51.100.8": "[10.32.7.67:8080]"})
}

// A host port is served only at the node's addresses, regardless of hostIP. A reserved port yields to the host.
func TestHostPortAddresses(t *testing.T) {
	node := testNode()
	node.Reserved, node.Further = []uint16{7443}, []netip.Addr{netip.MustParseAddr("198.51.100.1")}
	for _, c := range []struct {
		hostIP string
		port   uint16
		want   string
	}{
		{"", 80, "192.0.2.1:80/tcp false"},
		{"0.0.0.0", 80, "192.0.2.1:80/tcp false"},
		{"192.0.2.1", 80, "192.0.2.1:80/tcp false"},
		{"198.51.100.1", 80, "198.51.100.1:80/tcp false"},
		{"127.0.0.1", 80, ""}, // served in user space: DNAT would swallow the packets
		{"192.0.2.2", 80, ""},
		{"10.96.0.1", 443, ""},
		{"8.8.8.8", 53, ""},
		{"", 7443, "192.0.2.1:7443/tcp true"},
	} {
		port := HostPort{Port: c.port, PodIP: netip.MustParseAddr("10.32.7.2"), PodPort: 8080}
		if c.hostIP != "" {
			port.HostIP = netip.MustParseAddr(c.hostIP)
		}
		got := ""
		for _, front := range CompileHostPorts([]HostPort{port}, node) {
			got += fmt.Sprint(front.Key, " ", front.Shared)
		}
		if got != c.want {
			t.Errorf("hostIP %q, port %d: %q, want %q", c.hostIP, c.port, got, c.want)
		}
		if reported := node.Problem(port) != ""; reported != (c.want == "" && !port.HostIP.IsLoopback() || c.port == 7443) {
			t.Errorf("hostIP %q, port %d: the problem is %q", c.hostIP, c.port, node.Problem(port))
		}
	}
}

// Behind a NAT, packets to the node's IP arrive at the address of the host's interface.
func TestNodeBehindNAT(t *testing.T) {
	node := testNode()
	node.Behind = netip.MustParseAddr("10.0.0.5")
	s := service(func(spec *corev1.ServiceSpec) {
		spec.Type, spec.Ports[0].NodePort = corev1.ServiceTypeLoadBalancer, 30080
	})
	s.Status.LoadBalancer.Ingress = []corev1.LoadBalancerIngress{{IP: "192.0.2.1"}, {IP: "192.0.2.2"}}
	at := map[string]int{}
	for _, front := range Compile(services.Service{Service: s, Slices: []*discoveryv1.EndpointSlice{slice(endpoint("10.32.7.2", "n1", nil))}}, node) {
		at[netip.AddrPortFrom(front.Key.Addr, front.Key.Port).String()] = len(front.Targets)
	}
	want := map[string]int{
		"10.96.0.10:80": 1, "192.0.2.1:80": 1, "10.0.0.5:80": 1, "192.0.2.2:80": 1, "192.0.2.1:30080": 1, "10.0.0.5:30080": 1,
	}
	if !maps.Equal(at, want) {
		t.Errorf("fronts at %v, want %v", at, want)
	}
	ports := CompileHostPorts([]HostPort{{Port: 8080, Protocol: corev1.ProtocolTCP, PodIP: netip.MustParseAddr("10.32.7.2"), PodPort: 80}}, node)
	if len(ports) != 2 || ports[1].Key.Addr != node.Behind {
		t.Errorf("host port at %v", ports)
	}
	if own := node.Own(); !slices.Equal(own, []netip.Addr{node.Behind}) {
		t.Errorf("Own returns %v", own)
	}
}

// The Service's status lists the private address. The source ranges and the local policy apply at both addresses (k3s-io/docs#351).
func TestPublicAddress(t *testing.T) {
	node := testNode()
	node.Public = netip.MustParseAddr("203.0.113.7")
	proxy := new(corev1.LoadBalancerIPModeProxy)
	for _, listed := range []string{"203.0.113.7", "192.0.2.1"} {
		s := service(func(spec *corev1.ServiceSpec) {
			spec.Type = corev1.ServiceTypeLoadBalancer
			spec.ExternalTrafficPolicy = corev1.ServiceExternalTrafficPolicyLocal
			spec.LoadBalancerSourceRanges = []string{"198.51.100.0/24"}
		})
		s.Status.LoadBalancer.Ingress = []corev1.LoadBalancerIngress{{IP: listed, IPMode: proxy}, {IP: "203.0.113.8", IPMode: proxy}}
		var guarded []string
		endpoints := []*discoveryv1.EndpointSlice{slice(endpoint("10.32.7.2", "n1", nil))}
		for _, front := range Compile(services.Service{Service: s, Slices: endpoints}, node) {
			if front.Key.Addr.String() != "10.96.0.10" {
				guarded = append(guarded, fmt.Sprint(front.Key.Addr, front.Shared && front.LocalOutside && len(front.Sources) > 0))
			}
		}
		if want := []string{"192.0.2.1 true", "203.0.113.7 true"}; !slices.Equal(guarded, want) {
			t.Errorf("with %s in the status: %q, want %q", listed, guarded, want)
		}
	}
	port := HostPort{HostIP: node.Public, Port: 8080, Protocol: corev1.ProtocolTCP, PodIP: netip.MustParseAddr("10.32.7.2"), PodPort: 80}
	if fronts := CompileHostPorts([]HostPort{port}, node); len(fronts) != 2 || fronts[0].Key.Addr != node.IPs[0] {
		t.Errorf("a host port at the public address: %v", fronts)
	}
}

func TestCompileSkipsInvalidFields(t *testing.T) {
	odd := slice(discoveryv1.Endpoint{}, discoveryv1.Endpoint{Addresses: []string{"not an address"}},
		discoveryv1.Endpoint{Addresses: []string{"fd00::1"}})
	odd.Ports = append(odd.Ports, discoveryv1.EndpointPort{}, discoveryv1.EndpointPort{Name: new("http"), Port: new(int32(99999))})
	s := service(func(s *corev1.ServiceSpec) {
		s.ClusterIPs = []string{"10.96.0.10", "fd00::10", ""}
		s.ExternalIPs = []string{"what"}
		s.Ports = append(s.Ports, corev1.ServicePort{Protocol: "ICMP", Port: 1}, corev1.ServicePort{Port: 70000})
	})
	fronts := Compile(services.Service{Service: s, Slices: []*discoveryv1.EndpointSlice{odd}}, testNode())
	if len(fronts) != 1 || len(fronts[0].Targets) != 0 {
		t.Errorf("got %v", fronts)
	}
}

func TestHostPortOverridesService(t *testing.T) {
	memory := &Memory{}
	proxy, err := Open(t.Context(), Config{Node: testNode(), Ruleset: memory})
	if err != nil {
		t.Fatal(err)
	}
	s := service(func(s *corev1.ServiceSpec) { s.Type, s.Ports[0].NodePort = corev1.ServiceTypeNodePort, 30080 })
	batch := services.Batch{Services: []*corev1.Service{s}, Slices: []*discoveryv1.EndpointSlice{slice(endpoint("10.32.8.3", "n2", nil))}}
	if err := proxy.Sync(t.Context(), batch); err != nil {
		t.Fatal(err)
	}
	key := FrontKey{netip.MustParseAddr("192.0.2.1"), TCP, 30080}
	ports := []HostPort{{Port: 30080, Protocol: corev1.ProtocolTCP, PodIP: netip.MustParseAddr("10.32.7.9"), PodPort: 80}}
	for _, step := range []struct {
		ports []HostPort
		want  string
	}{{ports, "[10.32.7.9:80]"}, {nil, "[10.32.8.3:8080]"}} {
		if err := proxy.SetHostPorts(t.Context(), "pod", step.ports); err != nil {
			t.Fatal(err)
		}
		if _, targets := memory.Lookup(netip.MustParseAddr("203.0.113.5"), key); fmt.Sprint(targets) != step.want {
			t.Errorf("got %v, want %s", targets, step.want)
		}
	}
}

// Endpoints on unreachable nodes are avoided, unless they are the last ready ones.
func TestUnreachableNodesAreAvoided(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		node := testNode()
		node.Silent = map[string]bool{}
		for _, name := range []string{"n2", "n3"} {
			node.Silent[name] = rapid.Bool().Draw(t, name+" is unreachable")
		}
		var all []candidate
		for i := range rapid.IntRange(0, 5).Draw(t, "endpoints") {
			on := rapid.SampledFrom([]string{"n1", "n2", "n3"}).Draw(t, "on")
			ready := rapid.Bool().Draw(t, "ready")
			all = append(all, candidate{
				target: netip.AddrPortFrom(netip.AddrFrom4([4]byte{10, 0, 0, byte(i)}), 80), ready: ready, terminating: !ready,
				unreachable: node.Silent[on],
			})
		}
		got, before := usable(preferReachable(all, node)), usable(all)
		if len(before) > 0 && len(got) == 0 {
			t.Fatalf("%v were all removed", before)
		}
		anyReachable := slices.ContainsFunc(all, func(c candidate) bool { return c.ready && !c.unreachable })
		for _, c := range all {
			want := c.ready && (!anyReachable || !c.unreachable)
			if slices.Contains(before, c.target) && c.ready && slices.Contains(got, c.target) != want {
				t.Fatalf("%+v: %t, want %t", c, !want, want)
			}
		}
	})
}

// Endpoints return when their node is reachable again.
func TestSetSilent(t *testing.T) {
	memory := &Memory{}
	proxy, err := Open(t.Context(), Config{Node: testNode(), Ruleset: memory})
	if err != nil {
		t.Fatal(err)
	}
	both := slice(endpoint("10.32.1.2", "n1", nil), endpoint("10.32.2.2", "n2", nil))
	if err := proxy.Sync(t.Context(),
		services.Batch{Full: true, Services: []*corev1.Service{service(nil)}, Slices: []*discoveryv1.EndpointSlice{both}}); err != nil {
		t.Fatal(err)
	}
	front := FrontKey{Addr: netip.MustParseAddr("10.96.0.10"), Protocol: TCP, Port: 80}
	for _, step := range []struct {
		unreachable []string
		want        int
	}{{nil, 2}, {[]string{"n2"}, 1}, {[]string{"n1", "n2"}, 2}, {[]string{"n3"}, 2}, {[]string{"n2"}, 1}, {nil, 2}} {
		unreachable := map[string]bool{}
		for _, name := range step.unreachable {
			unreachable[name] = true
		}
		if err := proxy.SetSilent(t.Context(), unreachable); err != nil {
			t.Fatal(err)
		}
		if _, targets := memory.Lookup(netip.MustParseAddr("10.32.1.9"), front); len(targets) != step.want {
			t.Errorf("without %v the targets are %v, want %d", step.unreachable, targets, step.want)
		}
	}
}

// The Service kube-dns targets the node's own DNS server, unless it has endpoints.
func TestKubeDNSTargetsNodeLocalDNS(t *testing.T) {
	s := services.Service{Service: service(func(spec *corev1.ServiceSpec) { spec.Ports[0].Port = 53 })}
	targets := func() string { return fmt.Sprint(Compile(s, testNode())[0].Targets) }
	s.Service.Name = "kube-dns"
	if targets() != "[]" {
		t.Errorf("in another namespace, the targets are %s", targets())
	}
	s.Service.Namespace = "kube-system"
	if targets() != "[169.254.20.10:53]" {
		t.Errorf("the targets are %s", targets())
	}
	s.Slices = append(s.Slices, slice(endpoint("10.32.7.5", "n1", nil)))
	if targets() != "[10.32.7.5:8080]" {
		t.Errorf("with endpoints the targets are %s", targets())
	}
}

func TestReservedPortsOnAnnouncedAddresses(t *testing.T) {
	node := testNode()
	node.Reserved = []uint16{7443}
	port := HostPort{HostIP: netip.MustParseAddr("192.0.2.50"), Port: 7443, PodIP: netip.MustParseAddr("192.0.2.1"), PodPort: 7443, Pooled: true}
	if fronts := CompileHostPorts([]HostPort{port}, node); len(fronts) != 1 || fronts[0].Shared {
		t.Errorf("the port is left to the host, which does not have the address: %+v", fronts)
	}
}
