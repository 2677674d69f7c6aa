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

func pointer[T any](v T) *T { return &v }

// service makes a Service with one port, 80 → 8080/TCP, at 10.96.0.10.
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
		Ports:       []discoveryv1.EndpointPort{{Name: pointer("http"), Port: pointer(int32(8080)), Protocol: pointer(corev1.ProtocolTCP)}},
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

func unready(e *discoveryv1.Endpoint) { e.Conditions.Ready = pointer(false) }

func terminating(e *discoveryv1.Endpoint) {
	e.Conditions = discoveryv1.EndpointConditions{Ready: pointer(false), Serving: pointer(true), Terminating: pointer(true)}
}

func hinted(zones ...string) func(*discoveryv1.Endpoint) {
	return func(e *discoveryv1.Endpoint) {
		e.Hints = &discoveryv1.EndpointHints{}
		for _, z := range zones {
			e.Hints.ForZones = append(e.Hints.ForZones, discoveryv1.ForZone{Name: z})
		}
	}
}

// describe says what clients of a Service meet, by way of Memory.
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
		fate, targets := memory.Lookup(netip.MustParseAddr(client), FrontKey{at.Addr(), TCP, at.Port()})
		switch fate {
		case Passed:
			out = append(out, "-")
		case Refused:
			out = append(out, "refused")
		case Dropped:
			out = append(out, "dropped")
		case Sent:
			var last []string
			for _, target := range targets {
				last = append(last, fmt.Sprint(target.Addr().AsSlice()[3]))
			}
			out = append(out, strings.Join(last, ","))
		}
	}
	return strings.Join(out, " ")
}

// Each case says what a client meets at the cluster IP, the NodePort and the external IP: the last bytes of the
// targets' addresses, or its fate.
func TestWhoAnswers(t *testing.T) {
	const inside, outside = "10.33.0.9", "203.0.113.5"
	everywhere := func(s *corev1.ServiceSpec) {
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
		s.InternalTrafficPolicy = pointer(corev1.ServiceInternalTrafficPolicyLocal)
	}
	here, there := endpoint("10.32.7.2", "n1", nil), endpoint("10.32.8.3", "n2", nil)
	for _, c := range []struct {
		name, client, want string
		change             func(*corev1.ServiceSpec)
		endpoints          []discoveryv1.Endpoint
	}{
		{"cluster IP", inside, "2,3 - -", nil, []discoveryv1.Endpoint{here, there}},
		{"no endpoints", inside, "refused refused refused", everywhere, nil},
		{"only unready", inside, "refused refused refused", everywhere, []discoveryv1.Endpoint{endpoint("10.32.7.2", "n1", unready)}},
		{"unready left out", inside, "3 3 3", everywhere, []discoveryv1.Endpoint{endpoint("10.32.7.2", "n1", unready), there}},
		{"terminating only while none is ready", inside, "3 3 3", everywhere,
			[]discoveryv1.Endpoint{endpoint("10.32.7.2", "n1", terminating), there}},
		{"terminating as a last resort", inside, "2 2 2", everywhere,
			[]discoveryv1.Endpoint{endpoint("10.32.7.2", "n1", terminating), endpoint("10.32.8.3", "n2", unready)}},
		{"from outside", outside, "2,3 2,3 2,3", everywhere, []discoveryv1.Endpoint{here, there}},
		{"external policy Local from outside", outside, "2,3 2 2", both(everywhere, externalLocal), []discoveryv1.Endpoint{here, there}},
		{"external policy Local from inside", inside, "2,3 2,3 2,3", both(everywhere, externalLocal), []discoveryv1.Endpoint{here, there}},
		{"external policy Local, none here", outside, "3 dropped dropped", both(everywhere, externalLocal), []discoveryv1.Endpoint{there}},
		{"external policy Local, none here, from inside", inside, "3 3 3", both(everywhere, externalLocal), []discoveryv1.Endpoint{there}},
		{"external policy Local, none at all", outside, "refused refused refused", both(everywhere, externalLocal), nil},
		{"external policy Local keeps the terminating here", outside, "3 2 2", both(everywhere, externalLocal),
			[]discoveryv1.Endpoint{endpoint("10.32.7.2", "n1", terminating), there}},
		{"internal policy Local", inside, "2 2,3 2,3", both(everywhere, internalLocal), []discoveryv1.Endpoint{here, there}},
		{"internal policy Local, none here", inside, "dropped 3 3", both(everywhere, internalLocal), []discoveryv1.Endpoint{there}},
		{"zone hints", inside, "2 - -", nil, []discoveryv1.Endpoint{
			endpoint("10.32.7.2", "n1", hinted("east")), endpoint("10.32.8.3", "n2", hinted("west"))}},
		{"zone hints for others only", inside, "2,3 - -", nil, []discoveryv1.Endpoint{
			endpoint("10.32.7.2", "n1", hinted("west")), endpoint("10.32.8.3", "n2", hinted("west"))}},
		{"zone hints incomplete", inside, "2,3 - -", nil, []discoveryv1.Endpoint{endpoint("10.32.7.2", "n1", hinted("east")), there}},
		{"headless", inside, "refused - -", func(s *corev1.ServiceSpec) { s.ClusterIP, s.ClusterIPs = "None", []string{"None"} },
			[]discoveryv1.Endpoint{here}},
		{"external name", inside, "refused - -", func(s *corev1.ServiceSpec) { s.Type = corev1.ServiceTypeExternalName },
			[]discoveryv1.Endpoint{here}},
		{"one endpoint twice", inside, "2 - -", nil, []discoveryv1.Endpoint{here, here}},
	} {
		t.Run(c.name, func(t *testing.T) {
			if got := describe(t, service(c.change), c.client, slice(c.endpoints...)); got != c.want {
				t.Errorf("got %q, want %q", got, c.want)
			}
		})
	}
}

// TestLabelsLeaveServicesToOthers gives a Service to another proxy, and marks endpoints as those of names alone.
func TestLabelsLeaveServicesToOthers(t *testing.T) {
	const inside = "10.33.0.9"
	elsewhere := service(nil)
	elsewhere.Labels = map[string]string{"service.kubernetes.io/service-proxy-name": "another"}
	if got := describe(t, elsewhere, inside, slice(endpoint("10.32.7.2", "n1", nil))); got != "refused - -" {
		t.Errorf("a Service of another proxy: %s, want none at its addresses", got)
	}
	names := slice(endpoint("10.32.8.3", "n2", nil))
	names.Name, names.Labels[corev1.IsHeadlessService] = "web-y", ""
	if got := describe(t, service(nil), inside, slice(endpoint("10.32.7.2", "n1", nil)), names); got != "2 - -" {
		t.Errorf("with a slice of a headless Service: %s, want the other slice's endpoint alone", got)
	}
}

func TestLoadBalancerAddresses(t *testing.T) {
	s := service(func(s *corev1.ServiceSpec) { s.Type = corev1.ServiceTypeLoadBalancer })
	s.Status.LoadBalancer.Ingress = []corev1.LoadBalancerIngress{
		{IP: "198.51.100.7"}, {IP: "198.51.100.8", IPMode: pointer(corev1.LoadBalancerIPModeProxy)}, {Hostname: "lb.example"},
	}
	var addrs []string
	for _, f := range Compile(services.Service{Service: s, Slices: []*discoveryv1.EndpointSlice{slice()}}, testNode()) {
		addrs = append(addrs, f.Key.String())
	}
	if want := []string{"10.96.0.10:80/tcp", "198.51.100.7:80/tcp"}; !slices.Equal(addrs, want) {
		t.Errorf("got %v, want %v", addrs, want)
	}
}

// A node answers at its own address alone, whoever else has the Service, and leaves alone what its host cannot do without.
func TestNodeAddresses(t *testing.T) {
	s := service(func(s *corev1.ServiceSpec) {
		s.Type, s.ExternalIPs = corev1.ServiceTypeLoadBalancer, []string{"192.0.2.1", "192.0.2.2", "198.51.100.1", "198.51.100.2"}
		s.Ports = append(s.Ports, corev1.ServicePort{Name: "ssh", Port: 22}, corev1.ServicePort{Name: "api", Port: 7443},
			corev1.ServicePort{Name: "tunnel", Port: 51820, Protocol: corev1.ProtocolUDP, NodePort: 31820})
	})
	s.Status.LoadBalancer.Ingress = []corev1.LoadBalancerIngress{
		{IP: "192.0.2.1", IPMode: pointer(corev1.LoadBalancerIPModeProxy)}, {IP: "192.0.2.2", IPMode: pointer(corev1.LoadBalancerIPModeProxy)},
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

// Users who may make Services cannot take another's address by naming it, whatever the names are.
func TestNobodyTakesAnothersAddress(t *testing.T) {
	memory := &Memory{}
	proxy, err := Open(t.Context(), Config{Node: testNode(), Ruleset: memory})
	if err != nil {
		t.Fatal(err)
	}
	made := func(name, age string, change func(*corev1.Service)) *corev1.Service {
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
	greedy := made("a-greedy", "2020-01-01", func(s *corev1.Service) {
		s.Spec.ClusterIP, s.Spec.ClusterIPs = "10.96.0.66", []string{"10.96.0.66"}
		s.Spec.ExternalIPs = []string{"10.96.0.10", "10.32.7.9", "198.51.100.7", "198.51.100.8", "192.0.2.2"}
	})
	owner := made("b-owner", "2021-01-01", func(s *corev1.Service) {
		s.Spec.Type = corev1.ServiceTypeLoadBalancer
		s.Status.LoadBalancer.Ingress = []corev1.LoadBalancerIngress{{IP: "198.51.100.7"}}
	})
	late := made("a-late", "2022-01-01", func(s *corev1.Service) {
		s.Spec.ClusterIP, s.Spec.ClusterIPs = "10.96.0.67", []string{"10.96.0.67"}
		s.Spec.ExternalIPs = []string{"198.51.100.8"}
	})
	batch := services.Batch{
		Services: []*corev1.Service{greedy, owner, late},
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
	const greedys, owners, nobody = "[10.32.7.66:8080]", "[10.32.7.10:8080]", "[]"
	expect("at first", map[string]string{
		"10.96.0.10": owners, "10.32.7.9": nobody, "198.51.100.7": owners, "198.51.100.8": greedys, "192.0.2.2": greedys,
	})
	// A node joins that has the address.
	if err := proxy.SetAddresses(t.Context(), nil, map[netip.Addr]bool{netip.MustParseAddr("192.0.2.2"): true}); err != nil {
		t.Fatal(err)
	}
	expect("with another node", map[string]string{"192.0.2.2": nobody, "198.51.100.8": greedys})
	if err := proxy.Sync(t.Context(), services.Batch{Services: []*corev1.Service{made("a-greedy", "2020-01-01", func(s *corev1.Service) {
		s.Spec.ClusterIP, s.Spec.ClusterIPs = "10.96.0.66", []string{"10.96.0.66"}
	})}}); err != nil {
		t.Fatal(err)
	}
	expect("once it is let go", map[string]string{"198.51.100.8": "[10.32.7.67:8080]"})
}

// A host port is one of the node's addresses, whatever the pod says, and none that the host needs.
func TestHostPortsAreOfTheNode(t *testing.T) {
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
		if told := node.Problem(port) != ""; told != (c.want == "" && !port.HostIP.IsLoopback() || c.port == 7443) {
			t.Errorf("hostIP %q, port %d: %q is said about it", c.hostIP, c.port, node.Problem(port))
		}
	}
}

// TestBehindARouter: what comes to a node's address has another one when its router has led it to the host.
func TestBehindARouter(t *testing.T) {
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
		t.Errorf("programs could listen at %v", own)
	}
}

// A leader of version 0.3 lists the private address. The source ranges and the local policy apply at both addresses (k3s-io/docs#351).
func TestPublicAddress(t *testing.T) {
	node := testNode()
	node.Public = netip.MustParseAddr("203.0.113.7")
	proxy := pointer(corev1.LoadBalancerIPModeProxy)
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

func TestCompileSurvivesOddObjects(t *testing.T) {
	odd := slice(discoveryv1.Endpoint{}, discoveryv1.Endpoint{Addresses: []string{"not an address"}},
		discoveryv1.Endpoint{Addresses: []string{"fd00::1"}})
	odd.Ports = append(odd.Ports, discoveryv1.EndpointPort{}, discoveryv1.EndpointPort{Name: pointer("http"), Port: pointer(int32(99999))})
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

func TestHostPortGoesBeforeService(t *testing.T) {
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

// TestSilentNodesAreLeftOut drops endpoints on nodes that do not answer, but never the last ones that are ready.
func TestSilentNodesAreLeftOut(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		node := testNode()
		node.Silent = map[string]bool{}
		for _, name := range []string{"n2", "n3"} {
			node.Silent[name] = rapid.Bool().Draw(t, name+" is silent")
		}
		var all []candidate
		for i := range rapid.IntRange(0, 5).Draw(t, "endpoints") {
			on := rapid.SampledFrom([]string{"n1", "n2", "n3"}).Draw(t, "on")
			ready := rapid.Bool().Draw(t, "ready")
			all = append(all, candidate{
				target: netip.AddrPortFrom(netip.AddrFrom4([4]byte{10, 0, 0, byte(i)}), 80), ready: ready, terminating: !ready,
				silent: node.Silent[on],
			})
		}
		got, before := usable(heard(all, node)), usable(all)
		if len(before) > 0 && len(got) == 0 {
			t.Fatalf("%v became nothing", before)
		}
		heardReady := slices.ContainsFunc(all, func(c candidate) bool { return c.ready && !c.silent })
		for _, c := range all {
			if want := c.ready && (!heardReady || !c.silent); slices.Contains(before, c.target) && c.ready && slices.Contains(got, c.target) != want {
				t.Fatalf("%+v: %t, want %t", c, !want, want)
			}
		}
	})
}

// TestSetSilent changes only what has to be, and takes endpoints back when their node is heard again.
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
		silent []string
		want   int
	}{{nil, 2}, {[]string{"n2"}, 1}, {[]string{"n1", "n2"}, 2}, {[]string{"n3"}, 2}, {[]string{"n2"}, 1}, {nil, 2}} {
		silent := map[string]bool{}
		for _, name := range step.silent {
			silent[name] = true
		}
		if err := proxy.SetSilent(t.Context(), silent); err != nil {
			t.Fatal(err)
		}
		if _, targets := memory.Lookup(netip.MustParseAddr("10.32.1.9"), front); len(targets) != step.want {
			t.Errorf("without %v it leads to %v, want %d", step.silent, targets, step.want)
		}
	}
}

// TestKubeDNSLeadsToTheNodesOwnNameServer, until somebody has it lead elsewhere.
func TestKubeDNSLeadsToTheNodesOwnNameServer(t *testing.T) {
	s := services.Service{Service: service(func(spec *corev1.ServiceSpec) { spec.Ports[0].Port = 53 })}
	targets := func() string { return fmt.Sprint(Compile(s, testNode())[0].Targets) }
	if s.Service.Name = "kube-dns"; targets() != "[]" {
		t.Errorf("in another namespace it leads to %s", targets())
	}
	if s.Service.Namespace = "kube-system"; targets() != "[169.254.20.10:53]" {
		t.Errorf("it leads to %s", targets())
	}
	if s.Slices = append(s.Slices, slice(endpoint("10.32.7.5", "n1", nil))); targets() != "[10.32.7.5:8080]" {
		t.Errorf("with endpoints it leads to %s", targets())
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
