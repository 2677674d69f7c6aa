package mesh_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	miekg "github.com/miekg/dns"
	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/intstr"

	"shoal/internal/testkit/polling"
	"shoal/mesh/dns"
	"shoal/mesh/drift"
	"shoal/mesh/dualstack"
	"shoal/mesh/linkstate"
	"shoal/mesh/nstest"
	"shoal/mesh/podnet"
	"shoal/mesh/policy"
	"shoal/mesh/services"
	"shoal/mesh/tunnel"
	"shoal/mesh/vip"
)

var (
	secondCIDR     = netip.MustParsePrefix("fd32::/64")
	secondServices = netip.MustParsePrefix("fd96::/112")
)

// host is a node in the test's namespace, with all of a peer's kernel state and the components that maintain it.
type host struct {
	t        testing.TB
	network  *podnet.Network
	proxy    *vip.Proxy
	enforcer *policy.Enforcer
	tunnel   *tunnel.Tunnel
	names    *dns.Server
	outside  *nstest.Namespace // 192.0.2.9
	pods     map[string]*nstest.Namespace
	ips      map[string]string
}

// openHost creates a node with the pods "client", "server" and "locked", and Services for "server". A policy denies all ingress to
// "locked". The node is removed when the test ends.
func openHost(t testing.TB) *host {
	t.Helper()
	h := &host{t: t, outside: nstest.New(t), pods: map[string]*nstest.Namespace{}, ips: map[string]string{}}
	h.connectOutside()
	var err error
	h.network, err = podnet.Open(t.Context(), podnet.Config{PodCIDR: podCIDR(1), ClusterCIDR: clusterCIDR, Second: secondCIDR})
	if err != nil {
		t.Fatal(err)
	}
	h.proxy, err = vip.Open(t.Context(), vip.Config{Node: vip.Node{
		Name: nodeName(1), IPs: []netip.Addr{underlay(1)}, PodCIDR: podCIDR(1), ClusterCIDR: clusterCIDR, ServiceCIDR: serviceCIDR,
		Second: vip.Ranges{PodCIDR: dualstack.Range(secondCIDR, podCIDR(1)), ClusterCIDR: secondCIDR, ServiceCIDR: secondServices},
	}})
	if err != nil {
		t.Fatal(err)
	}
	h.enforcer, err = policy.Open(policy.Config{Node: policy.Node{PodCIDR: podCIDR(1), ClusterCIDR: clusterCIDR, Second: secondCIDR}})
	if err != nil {
		t.Fatal(err)
	}
	if h.tunnel, err = tunnel.Open(t.Context(), tunnel.Config{Interface: "shl0123456789ab"}); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		ctx := context.Background()
		if err := errors.Join(h.enforcer.Close(ctx), h.proxy.Close(ctx), h.network.Close(ctx), h.tunnel.Close()); err != nil {
			t.Errorf("clean up: %v", err)
		}
	})
	if h.names, err = dns.Open(t.Context(), dns.Config{ResolvConf: os.DevNull}); err != nil {
		t.Fatal(err)
	}
	h.names.Change(nil, false)
	t.Cleanup(func() {
		if err := errors.Join(h.names.RemoveRules(), h.names.Close()); err != nil {
			t.Errorf("close the DNS server: %v", err)
		}
	})
	h.fill()
	return h
}

// connectOutside connects the external host, which has no route to pods.
func (h *host) connectOutside() {
	h.t.Helper()
	attrs := netlink.NewLinkAttrs()
	attrs.Name = "uplink"
	veth := netlink.NewVeth(attrs)
	veth.PeerName, veth.PeerNamespace = "uplink", netlink.NsFd(h.outside.FD())
	if err := netlink.LinkAdd(veth); err != nil {
		h.t.Fatal(err)
	}
	h.t.Cleanup(func() { _ = netlink.LinkDel(veth) }) // otherwise deleted with the outside namespace
	there := h.outside.Links()
	for address, do := range map[string]*netlink.Handle{underlay(1).String(): nil, underlay(9).String(): there} {
		if do == nil {
			do, _ = netlink.NewHandle()
			defer do.Close()
		}
		link, err := do.LinkByName("uplink")
		if err != nil {
			h.t.Fatal(err)
		}
		at, err := netlink.ParseAddr(address + "/24")
		if err := errors.Join(err, do.AddrAdd(link, at), do.LinkSetUp(link)); err != nil {
			h.t.Fatal(err)
		}
	}
	if err := errors.Join(linkstate.WaitUp(&netlink.Handle{}, "uplink"), linkstate.WaitUp(there, "uplink")); err != nil {
		h.t.Fatal(err)
	}
	nstest.Serve(h.outside.Listen("tcp4", ":80"), h.outside.ListenPacket("udp4", ":80"), "outside")
}

func (h *host) fill() {
	h.t.Helper()
	for _, name := range []string{"client", "server", "locked"} {
		pod := nstest.New(h.t)
		ip, err := h.network.Attach(h.t.Context(), name, pod.Path())
		if err != nil {
			h.t.Fatal(err)
		}
		h.pods[name], h.ips[name] = pod, ip.String()
		nstest.Serve(pod.Listen("tcp4", ":8080"), pod.ListenPacket("udp4", ":8080"), name)
		h.enforcer.SetPod(policy.Pod{UID: types.UID(name), Namespace: "default", Labels: map[string]string{"app": name}, IP: ip, Local: true})
	}
	h.enforcer.SetNamespace("default", nil)
	h.enforcer.SetPolicy(&networkingv1.NetworkPolicy{
		ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "locked"},
		Spec: networkingv1.NetworkPolicySpec{PodSelector: metav1.LabelSelector{MatchLabels: map[string]string{"app": "locked"}},
			PolicyTypes: []networkingv1.PolicyType{networkingv1.PolicyTypeIngress}},
	})
	h.enforcer.SetPolicy(everyKindOfRule())
	if err := h.enforcer.Sync(h.t.Context()); err != nil {
		h.t.Fatal(err)
	}
	if err := errors.Join(h.proxy.Sync(h.t.Context(), h.services()),
		h.proxy.SetHosts(h.t.Context(), []vip.Host{{Pods: podCIDR(2), Address: underlay(2)}})); err != nil {
		h.t.Fatal(err)
	}
	key, err := tunnel.NewPrivateKey()
	if err != nil {
		h.t.Fatal(err)
	}
	other, err := tunnel.NewPrivateKey()
	if err != nil {
		h.t.Fatal(err)
	}
	if err := h.tunnel.Sync(h.t.Context(), tunnel.Want{
		PrivateKey: key, ListenPort: wireGuardPort, Source: h.network.Gateway(),
		Peers: []tunnel.Peer{{ID: nodeName(2), PublicKey: other.Public(), Endpoint: netip.AddrPortFrom(underlay(2), wireGuardPort),
			AllowedIPs: []netip.Prefix{podCIDR(2)}}},
	}); err != nil {
		h.t.Fatal(err)
	}
}

// everyKindOfRule returns a policy that uses selectors, ipBlocks and port ranges, in both directions.
func everyKindOfRule() *networkingv1.NetworkPolicy {
	tcp, udp, first, last := corev1.ProtocolTCP, corev1.ProtocolUDP, intstr.FromInt32(8000), int32(9000)
	pods := networkingv1.NetworkPolicyPeer{PodSelector: &metav1.LabelSelector{}}
	block := networkingv1.NetworkPolicyPeer{IPBlock: &networkingv1.IPBlock{CIDR: "0.0.0.0/0", Except: []string{"203.0.113.0/24"}}}
	block6 := networkingv1.NetworkPolicyPeer{IPBlock: &networkingv1.IPBlock{CIDR: "::/0"}}
	ports := []networkingv1.NetworkPolicyPort{{Protocol: &tcp, Port: &first, EndPort: &last}, {Protocol: &udp, Port: &first, EndPort: &last}}
	return &networkingv1.NetworkPolicy{
		ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "server"},
		Spec: networkingv1.NetworkPolicySpec{
			PodSelector: metav1.LabelSelector{MatchLabels: map[string]string{"app": "server"}},
			PolicyTypes: []networkingv1.PolicyType{networkingv1.PolicyTypeIngress, networkingv1.PolicyTypeEgress},
			Ingress:     []networkingv1.NetworkPolicyIngressRule{{From: []networkingv1.NetworkPolicyPeer{pods, block, block6}, Ports: ports}},
			Egress:      []networkingv1.NetworkPolicyEgressRule{{To: []networkingv1.NetworkPolicyPeer{pods, block}}},
		},
	}
}

// services returns two dual-stack Services: "plain", and "sticky" with a NodePort, loadBalancerSourceRanges and session affinity.
func (h *host) services() services.Batch {
	var batch services.Batch
	for name, ips := range map[string][]string{"plain": {"10.96.0.10", "fd96::10"}, "sticky": {"10.96.0.11", "fd96::11"}} {
		service := &corev1.Service{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: name}}
		service.Spec = corev1.ServiceSpec{
			Type: corev1.ServiceTypeClusterIP, ClusterIP: ips[0], ClusterIPs: ips,
			IPFamilies: []corev1.IPFamily{corev1.IPv4Protocol, corev1.IPv6Protocol},
			Ports: []corev1.ServicePort{{Name: "tcp", Protocol: corev1.ProtocolTCP, Port: 80},
				{Name: "udp", Protocol: corev1.ProtocolUDP, Port: 80}},
		}
		if name == "sticky" {
			service.Spec.Type, service.Spec.SessionAffinity = corev1.ServiceTypeLoadBalancer, corev1.ServiceAffinityClientIP
			service.Spec.Ports[0].NodePort, service.Spec.Ports[1].NodePort = 30080, 30080
			service.Spec.ExternalTrafficPolicy, service.Spec.LoadBalancerSourceRanges = corev1.ServiceExternalTrafficPolicyLocal, []string{"192.0.2.0/24"}
			service.Status.LoadBalancer.Ingress = []corev1.LoadBalancerIngress{{IP: "198.51.100.7"}}
		}
		batch.Services = append(batch.Services, service)
		server := netip.MustParseAddr(h.ips["server"])
		for kind, ip := range map[discoveryv1.AddressType]netip.Addr{discoveryv1.AddressTypeIPv4: server,
			discoveryv1.AddressTypeIPv6: dualstack.Of(secondCIDR, server)} {
			port, node := int32(8080), nodeName(1)
			slice := &discoveryv1.EndpointSlice{AddressType: kind,
				Endpoints: []discoveryv1.Endpoint{{Addresses: []string{ip.String()}, NodeName: &node}}}
			slice.Namespace, slice.Name, slice.Labels = "default", name+string(kind), map[string]string{discoveryv1.LabelServiceName: name}
			for i := range service.Spec.Ports {
				slice.Ports = append(slice.Ports,
					discoveryv1.EndpointPort{Name: &service.Spec.Ports[i].Name, Protocol: &service.Spec.Ports[i].Protocol, Port: &port})
			}
			batch.Slices = append(batch.Slices, slice)
		}
	}
	batch.Full = true
	return batch
}

// reconcile runs a drift reconciler, as a peer does, until the test ends.
func (h *host) reconcile(t testing.TB) *drift.Reconciler {
	ctx, cancel := context.WithCancel(context.Background())
	reconciler, ended := h.startReconciler(ctx)
	t.Cleanup(func() {
		cancel()
		<-ended
	})
	return reconciler
}

// parts returns the drift parts that a peer registers.
func (h *host) parts() []drift.Part {
	plain := func(restore func() ([]string, error)) func(context.Context, drift.Change) ([]string, error) {
		return func(context.Context, drift.Change) ([]string, error) { return restore() }
	}
	return []drift.Part{
		{Name: "network policies", Tables: []string{policy.TableName}, Restore: h.enforcer.Restore, Always: true},
		{Name: "pods' network", Tables: []string{podnet.TableName}, Network: true, Restore: h.network.Restore},
		{Name: "Services", Tables: vip.Tables, Network: true, Restore: h.proxy.Restore},
		{Name: "name server", Tables: []string{dns.TableName}, Network: true, Restore: h.names.Restore},
		{Name: "tunnel", Network: true, Restore: plain(h.tunnel.Restore)},
	}
}

// startReconciler runs a drift reconciler until ctx is done.
func (h *host) startReconciler(ctx context.Context) (reconciler *drift.Reconciler, ended <-chan struct{}) {
	// The reconciler checks all parts in order once it has subscribed to the kernel's events, and this one comes last.
	watching := make(chan struct{})
	signal := sync.OnceFunc(func() { close(watching) })
	last := drift.Part{Network: true, Restore: func(context.Context, drift.Change) ([]string, error) {
		signal()
		return nil, nil
	}}
	reconciler = drift.New(drift.Config{Parts: append(withoutSweeps(h.parts()), last), Lost: func(drift.Loss) {}, Log: slog.Default()})
	done := make(chan struct{})
	go func() {
		defer close(done)
		_ = reconciler.Run(ctx) // it always returns nil
	}()
	<-watching
	return reconciler, done
}

// withoutSweeps makes the parts ignore the periodic check, so that only an event of the kernel leads to a repair.
func withoutSweeps(parts []drift.Part) []drift.Part {
	for i, part := range parts {
		parts[i].Restore = func(ctx context.Context, change drift.Change) ([]string, error) {
			if change.Unannounced {
				return nil, nil
			}
			return part.Restore(ctx, change)
		}
	}
	return parts
}

// checkTraffic sends packets and looks up routes, and returns an error for each path that is broken.
func (h *host) checkTraffic() error {
	const soon = 300 * time.Millisecond
	var wrong []error
	for _, c := range []struct{ from, network, to, want, saw string }{
		{"client", "tcp4", "10.96.0.10:80", "server", h.ips["client"]},
		{"client", "udp4", "10.96.0.11:80", "server", h.ips["client"]},
		{"", "tcp4", "10.96.0.10:80", "server", h.network.Gateway().String()},
		{"client", "tcp4", underlay(9).String() + ":80", "outside", underlay(1).String()},
		{"", "tcp4", h.ips["client"] + ":8080", "client", h.network.Gateway().String()},
	} {
		name, saw, err := nstest.Ask(h.pods[c.from], c.network, c.to, soon)
		if err != nil || name != c.want || saw != c.saw {
			wrong = append(wrong, fmt.Errorf("%q to %s %s: %s saw %s, %w", c.from, c.network, c.to, name, saw, err))
		}
	}
	for _, from := range []string{"client", "locked"} {
		h.pods[from].Do(func() {
			query := new(miekg.Msg).SetQuestion("dns-version.cluster.local.", miekg.TypeTXT)
			if _, _, err := (&miekg.Client{Timeout: soon}).Exchange(query, dns.DefaultAddress.String()); err != nil {
				wrong = append(wrong, fmt.Errorf("%q to DNS: %w", from, err))
			}
		})
	}
	// Packets for pods that do not exist must not leave the node.
	for to, want := range map[string]string{"10.45.0.1": "No route to host", "10.32.1.200": "No route to host", "fd32::77": "No route to host",
		"10.32.2.5": "dev " + h.tunnel.Interface()} {
		if route, _ := exec.Command("ip", "route", "get", to).CombinedOutput(); !strings.Contains(string(route), want) {
			wrong = append(wrong, fmt.Errorf("the way to %s: %s, want %s", to, route, want))
		}
	}
	return errors.Join(wrong...)
}

// expectLocked fails the test if the pod "locked" responds.
func (h *host) expectLocked(when string) {
	h.t.Helper()
	for _, network := range []string{"tcp4", "udp4"} {
		if name, _, err := nstest.Ask(h.pods["client"], network, h.ips["locked"]+":8080", 100*time.Millisecond); err == nil {
			h.t.Errorf("%s: %s answers %s", when, name, network)
		}
	}
}

// sh runs a shell command in the test's namespace.
func sh(t testing.TB, command string) {
	t.Helper()
	if out, err := exec.Command("sh", "-ec", command).CombinedOutput(); err != nil {
		t.Fatalf("%s: %v: %s", command, err, strings.TrimSpace(string(out)))
	}
}

// TestWhatAPeerMadeStays runs the destructive commands that administrators and their tools run. A kernel event starts the repair,
// policies apply again after its first step, and an open connection through a Service survives. TestRepairDeadlines in package drift
// checks the timing.
func TestWhatAPeerMadeStays(t *testing.T) {
	h := openHost(t)
	// Like Docker, keep conntrack in use. Otherwise the kernel stops tracking connections while Shoal's rules are missing.
	sh(t, "nft 'table ip others { chain track { type filter hook prerouting priority 0; ct state invalid drop; }; }'")
	t.Cleanup(func() { sh(t, "nft delete table ip others || true") })
	nstest.Eventually(t, timeout, h.checkTraffic)
	h.expectLocked("at first")
	standing, err := h.pods["client"].Dial("tcp4", "10.96.0.10:80", timeout)
	if err != nil {
		t.Fatal(err)
	}
	defer standing.Close()
	if _, _, err := nstest.AskOn(standing, timeout); err != nil {
		t.Fatal(err)
	}
	links, err := exec.Command("sh", "-c", "ip -o link | grep -o 'shl[0-9a-f]*' | sort -u | grep -v "+h.tunnel.Interface()).Output()
	if err != nil {
		t.Fatal(err)
	}
	pod := strings.Fields(string(links))
	for _, command := range []string{
		"nft flush ruleset",
		"nft delete table ip shoal-policies",
		"nft flush table ip shoal-services",
		"nft flush table ip shoal-dns",
		"nft delete table ip shoal-pods; nft delete table ip shoal-services",
		"sysctl -qw net.ipv4.ip_forward=0",
		"sysctl -qw net.ipv6.conf.all.forwarding=0",
		"ip route del unreachable 10.32.0.0/12 metric 1048576; ip route del unreachable 10.32.1.0/24 metric 1048576",
		"ip -6 route flush type unreachable",
		"ip route flush dev lo",
		"ip address flush dev lo scope global",
		"ip route replace 10.96.0.0/16 dev uplink",
		"ip link set " + pod[0] + " down",
		"ip link del " + pod[0] + "; ip link del " + pod[1] + "; ip link del " + pod[2],
		"ip route flush dev " + h.tunnel.Interface(),
		"ip link set " + h.tunnel.Interface() + " down",
		"ip link del " + h.tunnel.Interface(),
	} {
		t.Run(command, func(t *testing.T) {
			h.t = t
			reconciler := h.reconcile(t)
			begun := time.Now()
			sh(t, command)
			polling.Soon(t, "a loss is repaired", func(context.Context) error {
				if !slices.ContainsFunc(reconciler.Losses(), func(loss drift.Loss) bool { return loss.Back.After(begun) }) {
					return errors.New("none is reported")
				}
				return nil
			})
			h.expectLocked("after the first repair")
			nstest.Eventually(t, timeout, h.checkTraffic)
			h.expectLocked("after the last repair")
			t.Log(reconciler.Losses())
			if _, err := standing.Write([]byte("still here\n")); err != nil {
				t.Fatal(err)
			}
			if answer, _, err := nstest.AskOn(standing, timeout); err != nil || answer != "still" {
				t.Errorf("the connection that stood: %q, %v", answer, err)
			}
		})
	}
}

// TestWhoLeavesPutsNothingBack: a peer that leaves its cluster removes its rules and routes, and its running reconciler must not
// restore them.
func TestWhoLeavesPutsNothingBack(t *testing.T) {
	h := openHost(t)
	h.reconcile(t)
	if err := errors.Join(h.enforcer.Close(t.Context()), h.proxy.Close(t.Context()), h.network.Close(t.Context()), h.names.RemoveRules()); err != nil {
		t.Fatal(err)
	}
	time.Sleep(200 * time.Millisecond) // wall time: nothing may be restored meanwhile
	out, err := exec.Command("sh", "-c", "nft list tables; ip route show table all | grep -e 10.96 -e unreachable; true").CombinedOutput()
	if err != nil || len(out) > 0 {
		t.Errorf("back again: %s, %v", out, err)
	}
}

// TestEveryToolReadsTheRules lists a node's ruleset, as an administrator does to debug dropped packets. nft used to fail an assertion
// on keys that contain a map's result, which also broke the listing of every other table.
func TestEveryToolReadsTheRules(t *testing.T) {
	h := openHost(t)
	nstest.Eventually(t, timeout, h.checkTraffic)
	for _, command := range []string{"nft list tables", "nft list ruleset", "nft -j list ruleset", "nft -a -nn list ruleset"} {
		out, err := exec.Command("sh", "-c", command).CombinedOutput()
		if err != nil || strings.Contains(strings.ToLower(string(out)), "error") || strings.Contains(string(out), "unknown") {
			t.Errorf("%s: %v: %s", command, err, out)
		}
	}
}

// TestRepairChecksUnfilteredConnections: while the rules are missing, conntrack records connections without filtering or NAT, and never
// evaluates them again. After the repair, forbidden connections must be cut off, and the others must work from the same source port.
func TestRepairChecksUnfilteredConnections(t *testing.T) {
	h := openHost(t)
	sh(t, "nft 'table ip others { chain track { type filter hook prerouting priority 0; ct state invalid drop; }; }'")
	t.Cleanup(func() { sh(t, "nft delete table ip others || true") })
	nstest.Eventually(t, timeout, h.checkTraffic)
	for _, table := range []string{"policies", "services", "pods"} {
		sh(t, "nft delete table ip shoal-"+table)
	}
	forbidden, err := h.pods["client"].Dial("tcp4", h.ips["locked"]+":8080", timeout)
	if err != nil {
		t.Fatal(err)
	}
	defer forbidden.Close()
	if _, _, err := nstest.AskOn(forbidden, timeout); err != nil {
		t.Fatal(err)
	}
	asked := map[string]net.Conn{}
	for _, to := range []string{"10.96.0.10:80", underlay(9).String() + ":80"} {
		if asked[to], err = h.pods["client"].Dial("udp4", to, timeout); err != nil {
			t.Fatal(err)
		}
		defer asked[to].Close()
		if name, _, err := nstest.AskOn(asked[to], 100*time.Millisecond); err == nil {
			t.Fatalf("without any rules, %s at %s answers", name, to)
		}
	}
	h.reconcile(t)
	nstest.Eventually(t, timeout, h.checkTraffic)
	for to, conn := range asked {
		if _, _, err := nstest.AskOn(conn, timeout); err != nil {
			t.Errorf("who asked %s too early never gets an answer: %v", to, err)
		}
	}
	_, _ = forbidden.Write([]byte("still here\n"))
	if answer, _, err := nstest.AskOn(forbidden, 300*time.Millisecond); err == nil {
		t.Errorf("a connection that policies forbid goes on: %s", answer)
	}
}

// BenchmarkFlush repeatedly runs `nft flush ruleset`. It reports how long an isolated pod stays reachable afterwards, and how long
// Services are down.
func BenchmarkFlush(b *testing.B) {
	h := openHost(b)
	all := h.services()
	for i := range 1000 {
		service, slice := numbered(i, 0)
		all.Services, all.Slices = append(all.Services, service), append(all.Slices, slice)
	}
	if err := h.proxy.Sync(b.Context(), all); err != nil {
		b.Fatal(err)
	}
	nstest.Eventually(b, timeout, h.checkTraffic)
	var open, down []float64
	for b.Loop() {
		for range 9 {
			h.measureFlush(b, &open, &down)
		}
	}
	slices.Sort(open)
	slices.Sort(down)
	b.ReportMetric(open[len(open)/2], "ms/policies")
	b.ReportMetric(open[len(open)-1], "ms/policies-worst")
	b.ReportMetric(down[len(down)/2], "ms/services")
	b.ReportMetric(down[len(down)-1], "ms/services-worst")
	const looks = 100
	begun := cpuTime(b)
	for range looks {
		for _, part := range h.parts() {
			if gone, err := part.Restore(b.Context(), drift.Change{Network: true}); err != nil || len(gone) > 0 {
				b.Fatalf("%s: %q, %v", part.Name, gone, err)
			}
		}
	}
	b.ReportMetric(float64((cpuTime(b)-begun).Microseconds())/1000/looks, "ms/look")
}

// cpuTime returns the user and system CPU time of this process.
func cpuTime(b *testing.B) time.Duration {
	b.Helper()
	var used unix.Rusage
	if err := unix.Getrusage(unix.RUSAGE_SELF, &used); err != nil {
		b.Fatal(err)
	}
	return time.Duration(used.Utime.Nano() + used.Stime.Nano())
}

// measureFlush takes one measurement, with a new reconciler, so that earlier flushes do not affect it.
func (h *host) measureFlush(b *testing.B, open, down *[]float64) {
	ctx, cancel := context.WithCancel(b.Context())
	_, ended := h.startReconciler(ctx)
	defer func() {
		cancel()
		<-ended
	}()
	since := time.Now()
	sh(b, "nft flush ruleset")
	ask := func(to string) (answered bool, asked time.Duration) {
		asked = time.Since(since)
		_, _, err := nstest.Ask(h.pods["client"], "udp4", to, 5*time.Millisecond)
		return err == nil, asked
	}
	var first, last time.Duration // the first response of the Service, and the last of the isolated pod
	var both sync.WaitGroup
	both.Go(func() {
		for lost := false; time.Since(since) < time.Second; {
			if answered, _ := ask("10.96.0.10:80"); answered && lost {
				first = time.Since(since)
				return
			} else if !answered {
				lost = true
			}
		}
	})
	for time.Since(since) < 500*time.Millisecond {
		if answered, asked := ask(h.ips["locked"] + ":8080"); answered {
			last = asked
		}
	}
	both.Wait()
	*open, *down = append(*open, float64(last.Microseconds())/1000), append(*down, float64(first.Microseconds())/1000)
}
