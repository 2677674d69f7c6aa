package vip

import (
	"net/netip"
	"os/exec"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"

	"shoal/internal/rules/annotations"
	"shoal/mesh/nstest"
	"shoal/mesh/services"
)

func allPorts(s *corev1.Service) {
	exposed(&s.Spec)
	s.Annotations = map[string]string{annotations.AllPorts: "true"}
}

// Kompose creates no Service for a container that declares no ports: https://github.com/kubernetes/kompose/issues/1326
func TestAllPortsPackets(t *testing.T) {
	w := newTestbed(t)
	a, aIP := w.pod("a")
	b, bIP := w.pod("b")
	_, cIP := w.pod("c")
	w.syncService(allPorts, endpoint(bIP, "n1", nil), endpoint(cIP, "n1", nil), endpoint(aIP, "n1", unready))
	for _, network := range []string{"tcp4", "udp4"} {
		w.expect(a, network, "10.96.0.10:8080", aIP, "b", "c")
		w.expect(nil, network, "10.96.0.10:8080", "10.32.7.1", "b", "c")
		w.expect(a, network, "10.96.0.10:80", aIP, "b", "c") // a declared port keeps its targetPort
		w.expectRefused(a, network, "10.96.0.10:81")         // by the pod
		w.expectRefused(a, network, "10.96.0.11:8080")
	}
	w.expectRefused(w.external, "tcp4", "192.0.2.1:8080") // only the cluster IP has all ports
	for _, command := range []string{"nft list ruleset", "nft -j list ruleset"} {
		out, err := exec.Command("sh", "-c", command).CombinedOutput()
		if text := strings.ToLower(string(out)); err != nil || strings.Contains(text, "error") || !strings.Contains(text, "any_2") {
			t.Errorf("%s: %v: %s", command, err, out)
		}
	}

	w.syncService(allPorts, endpoint(bIP, "n1", nil))
	w.expect(b, "tcp4", "10.96.0.10:8080", "10.32.7.1", "b")
	conn, err := a.Dial("udp4", "10.96.0.10:8080", timeout)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	for i, want := range [][2]string{{"b", bIP}, {"c", cIP}, {"b", bIP}} {
		if i == 2 {
			w.open()
		}
		w.syncService(allPorts, endpoint(want[1], "n1", nil))
		if name, _, err := nstest.AskOn(conn, timeout); err != nil || name != want[0] {
			t.Errorf("step %d: a UDP client is answered by %q, %v; want %s", i, name, err, want[0])
		}
	}

	w.syncService(allPorts)
	w.expectRefused(a, "tcp4", "10.96.0.10:8080")
	w.sync(nil, endpoint(bIP, "n1", nil))
	w.expectRefused(a, "tcp4", "10.96.0.10:8080")
}

func TestAllPortsOfIPv6(t *testing.T) {
	w := newTestbedOf(t, dualStackNode())
	a, aIP := w.pod6("a")
	_, bIP := w.pod6("b")
	web := service(func(spec *corev1.ServiceSpec) { spec.ClusterIPs = append(spec.ClusterIPs, "fd96::10") })
	endpoints := slice(endpoint(bIP, "n1", nil))
	web.Annotations, endpoints.AddressType = map[string]string{annotations.AllPorts: "true"}, discoveryv1.AddressTypeIPv6
	batch := services.Batch{Services: []*corev1.Service{web}, Slices: []*discoveryv1.EndpointSlice{endpoints}}
	if err := w.proxy.Sync(t.Context(), batch); err != nil {
		t.Fatal(err)
	}
	w.expect(a, "tcp6", "[fd96::10]:8080", aIP, "b")
	w.expect(a, "udp6", "[fd96::10]:8080", aIP, "b")
}

func TestAllPortsInMemory(t *testing.T) {
	memory := &Memory{}
	proxy, err := Open(t.Context(), Config{Node: testNode(), Ruleset: memory})
	if err != nil {
		t.Fatal(err)
	}
	web := service(func(s *corev1.ServiceSpec) {
		s.InternalTrafficPolicy = new(corev1.ServiceInternalTrafficPolicyLocal)
	})
	web.Annotations = map[string]string{annotations.AllPorts: "true"}
	endpoints := slice(endpoint("10.32.7.2", "n1", nil), endpoint("10.32.8.2", "n2", nil))
	batch := services.Batch{Services: []*corev1.Service{web}, Slices: []*discoveryv1.EndpointSlice{endpoints}}
	if err := proxy.Sync(t.Context(), batch); err != nil {
		t.Fatal(err)
	}
	for port, want := range map[uint16]string{80: "10.32.7.2:8080", 5432: "10.32.7.2:5432"} {
		outcome, targets := memory.Lookup(netip.MustParseAddr("10.32.7.9"), FrontKey{netip.MustParseAddr("10.96.0.10"), TCP, port})
		if outcome != Translated || !slices.Equal(targets, []netip.AddrPort{netip.MustParseAddrPort(want)}) {
			t.Errorf("port %d: %v to %v, want %s", port, outcome, targets, want)
		}
	}
}
