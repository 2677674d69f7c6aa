package vip

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"syscall"
	"testing"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"

	"shoal/mesh/announce"
	"shoal/mesh/nstest"
)

// balancedAtNode turns a Service into a LoadBalancer whose status has the node's own IP.
func balancedAtNode(policy corev1.ServiceExternalTrafficPolicy, ranges ...string) func(*corev1.Service) {
	return func(s *corev1.Service) {
		s.Spec.Type, s.Spec.ExternalTrafficPolicy, s.Spec.LoadBalancerSourceRanges = corev1.ServiceTypeLoadBalancer, policy, ranges
		s.Status.LoadBalancer.Ingress = []corev1.LoadBalancerIngress{{IP: "192.0.2.1", IPMode: new(corev1.LoadBalancerIPModeProxy)}}
	}
}

func TestServiceAtTheNodesAddress(t *testing.T) {
	w := newTestbed(t)
	a, aIP := w.pod("a")
	_, bIP := w.pod("b")
	for _, policy := range []corev1.ServiceExternalTrafficPolicy{corev1.ServiceExternalTrafficPolicyCluster, corev1.ServiceExternalTrafficPolicyLocal} {
		w.syncService(balancedAtNode(policy), endpoint(bIP, "n1", nil))
		for _, network := range []string{"tcp4", "udp4"} {
			w.expect(w.external, network, "192.0.2.1:80", "192.0.2.9", "b")
			w.expect(a, network, "192.0.2.1:80", aIP, "b")
			w.expect(nil, network, "192.0.2.1:80", "192.0.2.1", "b")
			w.expectRefused(w.external, network, "192.0.2.1:81")
		}
	}
	w.syncService(balancedAtNode("", "203.0.113.0/24"), endpoint(bIP, "n1", nil))
	w.expectDropped(w.external, "tcp4", "192.0.2.1:80")
	w.syncService(balancedAtNode("", "192.0.2.9/32"), endpoint(bIP, "n1", nil))
	w.expect(w.external, "tcp4", "192.0.2.1:80", "192.0.2.9", "b")
	w.syncService(func(*corev1.Service) {}, endpoint(bIP, "n1", nil)) // now of type ClusterIP
	w.expectRefused(w.external, "tcp4", "192.0.2.1:80")
}

// A pool address that this node announces serves the Service's ports, and rejects all others.
func TestPoolAddress(t *testing.T) {
	w := newTestbed(t)
	a, aIP := w.pod("a")
	_, bIP := w.pod("b")
	host, err := announce.Open([]netip.Addr{netip.MustParseAddr("192.0.2.1")}, testNode().Gateways())
	if err != nil {
		t.Fatal(err)
	}
	if err := host.Answer([]netip.Addr{netip.MustParseAddr("192.0.2.77")}); err != nil {
		t.Fatal(err)
	}
	defer func() {
		if err := host.Answer(nil); err != nil {
			t.Error(err)
		}
	}()
	w.syncService(func(s *corev1.Service) {
		s.Spec.Type = corev1.ServiceTypeLoadBalancer
		s.Status.LoadBalancer.Ingress = []corev1.LoadBalancerIngress{{IP: "192.0.2.77", IPMode: new(corev1.LoadBalancerIPModeVIP)}}
	}, endpoint(bIP, "n1", nil))
	for _, network := range []string{"tcp4", "udp4"} {
		w.expect(w.external, network, "192.0.2.77:80", "192.0.2.9", "b")
		w.expect(a, network, "192.0.2.77:80", aIP, "b")
		w.expect(nil, network, "192.0.2.77:80", "", "b")
		w.expectRefused(w.external, network, "192.0.2.77:81")
	}
}

// No Service takes a port from a host process, whichever came first, and whatever the Service's spec.
func TestHostKeepsItsPorts(t *testing.T) {
	w := newTestbed(t)
	a, _ := w.pod("a")
	_, bIP := w.pod("b")
	b := endpoint(bIP, "n1", nil)
	w.syncService(balancedAtNode(""), b)
	w.expect(w.external, "tcp4", "192.0.2.1:80", "", "b")
	for _, address := range []string{":80", "192.0.2.1:80"} {
		l, err := (&net.ListenConfig{}).Listen(t.Context(), "tcp", address)
		if err != nil {
			t.Fatal(err)
		}
		p, err := (&net.ListenConfig{}).ListenPacket(t.Context(), "udp4", address)
		if err != nil {
			t.Fatal(err)
		}
		nstest.Serve(l, p, "host")
		for _, change := range []func(*corev1.Service){
			balancedAtNode(""), balancedAtNode("", "203.0.113.0/24"), balancedAtNode(corev1.ServiceExternalTrafficPolicyLocal),
			func(s *corev1.Service) { s.Spec.ExternalIPs = []string{"192.0.2.1"} },
		} {
			for _, endpoints := range [][]discoveryv1.Endpoint{{b}, {endpoint(bIP, "elsewhere", nil)}, nil} {
				w.syncService(change, endpoints...)
				w.expect(w.external, "tcp4", "192.0.2.1:80", "192.0.2.9", "host")
				w.expect(w.external, "udp4", "192.0.2.1:80", "192.0.2.9", "host")
				w.expect(a, "tcp4", "192.0.2.1:80", "", "host")
			}
		}
		if err := errors.Join(l.Close(), p.Close()); err != nil {
			t.Fatal(err)
		}
	}
	w.syncService(balancedAtNode(""), b)
	w.expect(w.external, "tcp4", "192.0.2.1:80", "", "b")
}

// A UDP client that started before the address was served, and never pauses, gets through as soon as the address is served.
func TestUDPClientFindsLateService(t *testing.T) {
	w := newTestbed(t)
	_, bIP := w.pod("b")
	b := endpoint(bIP, "n1", nil)
	hostPort := []HostPort{{Port: 9000, Protocol: corev1.ProtocolUDP, PodIP: netip.MustParseAddr(bIP), PodPort: 8080}}
	for name, c := range map[string]struct {
		address     string
		serve, stop func()
	}{
		"node port":     {"192.0.2.1:30080", func() { w.sync(exposed, b) }, func() { w.sync(nil, b) }},
		"load balancer": {"192.0.2.1:80", func() { w.syncService(balancedAtNode(""), b) }, func() { w.sync(nil, b) }},
		"host port": {"192.0.2.1:9000",
			func() { w.hostPorts("b", hostPort) }, func() { w.hostPorts("b", nil) }},
		"node port, over a restart": {"192.0.2.1:30080", func() { w.open(); w.sync(exposed, b) }, func() { w.sync(nil, b) }},
	} {
		t.Run(name, func(t *testing.T) {
			w.sync(nil, b)
			conn, err := w.external.Dial("udp4", c.address, timeout)
			if err != nil {
				t.Fatal(err)
			}
			defer conn.Close()
			for range 3 { // the front is removed and added again
				if _, _, err := nstest.AskOn(conn, timeout); !errors.Is(err, syscall.ECONNREFUSED) {
					t.Fatalf("before it is served: %v, want refusal", err)
				}
				c.serve()
				if got, _, err := nstest.AskOn(conn, timeout); err != nil || got != "b" {
					t.Fatalf("once it is served: %q, %v; want b", got, err)
				}
				c.stop()
			}
		})
	}
}

func (w *testbed) hostPorts(pod string, ports []HostPort) {
	w.t.Helper()
	if err := w.proxy.SetHostPorts(context.Background(), pod, ports); err != nil {
		w.t.Fatal(err)
	}
}
