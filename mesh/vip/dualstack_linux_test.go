package vip

import (
	"errors"
	"net"
	"net/netip"
	"strings"
	"syscall"
	"testing"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"

	"shoal/mesh/announce"
	"shoal/mesh/dualstack"
	"shoal/mesh/nstest"
	"shoal/mesh/services"
)

// dualStackNode is testNode in a dual-stack cluster.
func dualStackNode() Node {
	node := testNode()
	cluster := netip.MustParsePrefix("fd32::/64")
	node.IPs = append(node.IPs, netip.MustParseAddr("2001:db8::1"))
	node.Second = Ranges{PodCIDR: dualstack.Range(cluster, node.PodCIDR), ClusterCIDR: cluster, ServiceCIDR: netip.MustParsePrefix("fd96::/112")}
	return node
}

// pod6 is pod for IPv6.
func (w *testbed) pod6(name string) (*nstest.Namespace, string) {
	w.t.Helper()
	ns := nstest.New(w.t)
	if _, err := w.network.Attach(w.t.Context(), name, ns.Path()); err != nil {
		w.t.Fatal(err)
	}
	nstest.Serve(ns.Listen("tcp6", ":8080"), ns.ListenPacket("udp6", ":8080"), name)
	return ns, w.network.Addresses(name)[1].String()
}

// sync6 applies a dual-stack Service web with these IPv6 endpoints.
func (w *testbed) sync6(change func(*corev1.ServiceSpec), endpoints ...discoveryv1.Endpoint) {
	w.t.Helper()
	web := service(func(spec *corev1.ServiceSpec) {
		spec.ClusterIPs = append(spec.ClusterIPs, "fd96::10")
		spec.Ports = append(spec.Ports, corev1.ServicePort{Name: "udp", Protocol: corev1.ProtocolUDP, Port: 80})
		if change != nil {
			change(spec)
		}
	})
	s := slice(endpoints...)
	s.AddressType = discoveryv1.AddressTypeIPv6
	s.Ports = append(s.Ports, discoveryv1.EndpointPort{Name: new("udp"), Port: new(int32(8080)), Protocol: new(corev1.ProtocolUDP)})
	if err := w.proxy.Sync(w.t.Context(), services.Batch{Services: []*corev1.Service{web}, Slices: []*discoveryv1.EndpointSlice{s}}); err != nil {
		w.t.Fatal(err)
	}
}

// The secondary IP family has the same rules as the primary one, with wider addresses.
func TestDualStackPackets(t *testing.T) {
	w := newTestbedOf(t, dualStackNode())
	a, aIP := w.pod6("a")
	b, bIP := w.pod6("b")
	_, cIP := w.pod6("c")
	exposed := func(s *corev1.ServiceSpec) {
		exposed(s)
		s.ExternalIPs = []string{"2001:db8:7::7"}
	}
	w.sync6(exposed, endpoint(bIP, "n1", nil), endpoint(cIP, "n1", nil))
	for _, network := range []string{"tcp6", "udp6"} {
		w.expect(a, network, "[fd96::10]:80", aIP, "b", "c")
		w.expect(nil, network, "[fd96::10]:80", "fd32::a20:701", "b", "c")
		w.expect(a, network, "[2001:db8::1]:30080", aIP, "b", "c")
		w.expect(w.external, network, "[2001:db8::1]:30080", "2001:db8::9", "b", "c")
		w.expect(w.external, network, "[2001:db8:7::7]:80", "2001:db8::9", "b", "c")
	}
	w.sync6(exposed, endpoint(bIP, "n1", nil))
	w.expect(b, "tcp6", "[fd96::10]:80", "fd32::a20:701", "b") // hairpin

	w.sync6(exposed)
	w.expectRefused(a, "tcp6", "[fd96::10]:80")
	w.expectRefused(a, "tcp6", "[fd96::77]:80")
	w.expectRefused(w.external, "udp6", "[2001:db8::1]:30080")
}

func TestDualStackAffinity(t *testing.T) {
	w := newTestbedOf(t, dualStackNode())
	a, _ := w.pod6("a")
	_, bIP := w.pod6("b")
	_, cIP := w.pod6("c")
	w.sync6(func(s *corev1.ServiceSpec) { s.SessionAffinity = corev1.ServiceAffinityClientIP }, endpoint(bIP, "n1", nil), endpoint(cIP, "n1", nil))
	first, _, err := nstest.Ask(a, "tcp6", "[fd96::10]:80", timeout)
	if err != nil {
		t.Fatal(err)
	}
	w.expect(a, "tcp6", "[fd96::10]:80", "", first)
	// The kernel's state can be read back, so a restarted peer adopts it.
	before, err := w.proxy.Dump(t.Context())
	if err != nil || !strings.Contains(before, "sticky [fd96::10]:80/tcp ["+bIP+"]:8080") {
		t.Fatalf("%v\n%s", err, before)
	}
	w.open()
	w.sync6(func(s *corev1.ServiceSpec) { s.SessionAffinity = corev1.ServiceAffinityClientIP }, endpoint(bIP, "n1", nil), endpoint(cIP, "n1", nil))
	w.expect(a, "tcp6", "[fd96::10]:80", "", first)
	if after, err := w.proxy.Dump(t.Context()); err != nil || after != before {
		t.Errorf("after a restart: %v\n%s\nbefore:\n%s", err, after, before)
	}
}

func TestDualStackSourceRangesAndHostPorts(t *testing.T) {
	w := newTestbedOf(t, dualStackNode())
	a, _ := w.pod6("a")
	_, bIP := w.pod6("b")
	balanced := func(ranges ...string) func(*corev1.ServiceSpec) {
		return func(s *corev1.ServiceSpec) {
			s.Type, s.LoadBalancerSourceRanges = corev1.ServiceTypeLoadBalancer, ranges
		}
	}
	w.sync6(balanced("2001:db8::8/125", "192.0.2.0/24"), endpoint(bIP, "n1", nil))
	web := service(balanced("2001:db8::8/125"))
	web.Status.LoadBalancer.Ingress = []corev1.LoadBalancerIngress{{IP: "2001:db8:7::8"}}
	if err := w.proxy.Sync(t.Context(), services.Batch{Services: []*corev1.Service{web}}); err != nil {
		t.Fatal(err)
	}
	w.expect(w.external, "tcp6", "[2001:db8:7::8]:80", "2001:db8::9", "b")
	w.expectDropped(a, "tcp6", "[2001:db8:7::8]:80")

	ports := []HostPort{{Port: 9000, Protocol: corev1.ProtocolTCP, PodIP: netip.MustParseAddr(bIP), PodPort: 8080}}
	if err := w.proxy.SetHostPorts(t.Context(), "b", ports); err != nil {
		t.Fatal(err)
	}
	w.expect(w.external, "tcp6", "[2001:db8::1]:9000", "2001:db8::9", "b")
}

// Clients connect to the node's own IP, and to a pool address that they find by neighbor discovery.
func TestDualStackExternalAddresses(t *testing.T) {
	w := newTestbedOf(t, dualStackNode())
	a, aIP := w.pod6("a")
	_, bIP := w.pod6("b")
	host, err := announce.Open(w.node.IPs, w.node.Gateways())
	if err != nil {
		t.Fatal(err)
	}
	if err := host.Answer([]netip.Addr{netip.MustParseAddr("2001:db8::77")}); err != nil {
		t.Fatal(err)
	}
	defer func() {
		if err := host.Answer(nil); err != nil {
			t.Error(err)
		}
	}()
	w.sync6(nil, endpoint(bIP, "n1", nil))
	web := service(func(s *corev1.ServiceSpec) {
		s.Type = corev1.ServiceTypeLoadBalancer
		s.Ports = append(s.Ports, corev1.ServicePort{Name: "udp", Protocol: corev1.ProtocolUDP, Port: 80})
	})
	web.Status.LoadBalancer.Ingress = []corev1.LoadBalancerIngress{
		{IP: "2001:db8::1", IPMode: new(corev1.LoadBalancerIPModeProxy)}, {IP: "2001:db8::77", IPMode: new(corev1.LoadBalancerIPModeVIP)},
	}
	if err := w.proxy.Sync(t.Context(), services.Batch{Services: []*corev1.Service{web}}); err != nil {
		t.Fatal(err)
	}
	for _, network := range []string{"tcp6", "udp6"} {
		for _, address := range []string{"[2001:db8::1]", "[2001:db8::77]"} {
			w.expect(w.external, network, address+":80", "2001:db8::9", "b")
			w.expect(a, network, address+":80", aIP, "b")
			w.expect(nil, network, address+":80", "", "b")
		}
		w.expectRefused(w.external, network, "[2001:db8::1]:81")
	}
	// A pool address has no other ports, and the kernel reports that there is no route.
	if _, _, err := nstest.Ask(w.external, "tcp6", "[2001:db8::77]:81", timeout); !errors.Is(err, syscall.ENETUNREACH) {
		t.Errorf("a port that no Service has: %v", err)
	}
	// The gateway is a host process that listens at the node's address in the pod network.
	gateway := w.node.Gateways()[1]
	l, err := (&net.ListenConfig{}).Listen(t.Context(), "tcp", netip.AddrPortFrom(gateway, 20443).String())
	if err != nil {
		t.Fatal(err)
	}
	p, err := (&net.ListenConfig{}).ListenPacket(t.Context(), "udp", netip.AddrPortFrom(gateway, 20443).String())
	if err != nil {
		t.Fatal(err)
	}
	nstest.Serve(l, p, "gateway")
	defer func() { l.Close(); p.Close() }()
	w.hostPorts("gateway", []HostPort{
		{Port: 443, Protocol: corev1.ProtocolTCP, PodIP: gateway, PodPort: 20443, Shared: true}, {Port: 443, Protocol: corev1.ProtocolUDP,
			PodIP: gateway, PodPort: 20443, Shared: true},
		{HostIP: netip.MustParseAddr("2001:db8::77"), Port: 443, Protocol: corev1.ProtocolTCP, PodIP: gateway, PodPort: 20443, Pooled: true},
	})
	w.expect(w.external, "tcp6", "[2001:db8::1]:443", "2001:db8::9", "gateway")
	w.expect(w.external, "udp6", "[2001:db8::1]:443", "2001:db8::9", "gateway")
	w.expect(w.external, "tcp6", "[2001:db8::77]:443", "2001:db8::9", "gateway")
	w.expect(a, "tcp6", "[2001:db8::1]:443", "", "gateway")
	w.expect(nil, "tcp6", "[2001:db8::1]:443", "", "gateway")
}
