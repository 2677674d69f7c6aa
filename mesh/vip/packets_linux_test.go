package vip

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"os"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"

	"shoal/internal/testkit/polling"
	"shoal/mesh/linkstate"
	"shoal/mesh/nstest"
	"shoal/mesh/podnet"
	"shoal/mesh/services"
)

func TestMain(m *testing.M) { os.Exit(nstest.Main(m, nil)) }

// testbed is a node in the test process's network namespace, with its pods and an external host.
type testbed struct {
	t        testing.TB
	node     Node
	network  *podnet.Network
	proxy    *Proxy
	external *nstest.Namespace // 192.0.2.9 and 2001:db8::9; the node is 192.0.2.1 and 2001:db8::1
}

var timeout = polling.Timeout()

func newTestbed(t testing.TB) *testbed {
	t.Helper()
	return newTestbedOf(t, testNode())
}

func newTestbedOf(t testing.TB, node Node) *testbed {
	t.Helper()
	network, err := podnet.Open(t.Context(), podnet.Config{PodCIDR: node.PodCIDR, ClusterCIDR: node.ClusterCIDR, Second: node.Second.ClusterCIDR})
	if err != nil {
		t.Fatal(err)
	}
	// The pods of an earlier test had the same addresses, so their conntrack entries could match new connections.
	if err := netlink.ConntrackTableFlush(netlink.ConntrackTable); err != nil {
		t.Fatal(err)
	}
	w := &testbed{t: t, node: node, network: network}
	w.external = nstest.New(t)
	w.connectExternal()
	w.open()
	t.Cleanup(func() {
		if err := errors.Join(w.proxy.Close(context.Background()), network.Close(context.Background())); err != nil {
			t.Errorf("clean up: %v", err)
		}
	})
	return w
}

// open starts a new proxy, as a restarted peer does.
func (w *testbed) open() {
	w.t.Helper()
	proxy, err := Open(w.t.Context(), Config{Node: w.node})
	if err != nil {
		w.t.Fatal(err)
	}
	w.proxy = proxy
}

// connectExternal links the external host to the node, which is its default gateway.
func (w *testbed) connectExternal() {
	w.t.Helper()
	attrs := netlink.NewLinkAttrs()
	attrs.Name = "uplink"
	veth := netlink.NewVeth(attrs)
	veth.PeerName, veth.PeerNamespace = "uplink", netlink.NsFd(w.external.FD())
	if err := netlink.LinkAdd(veth); err != nil {
		w.t.Fatal(err)
	}
	w.t.Cleanup(func() { _ = netlink.LinkDel(veth) }) // otherwise it is deleted with the external namespace
	here, err := netlink.NewHandle()
	if err != nil {
		w.t.Fatal(err)
	}
	w.t.Cleanup(func() { here.Close() })
	for links, texts := range map[*netlink.Handle][]string{
		here: {"192.0.2.1/24", "2001:db8::1/64"}, w.external.Links(): {"192.0.2.9/24", "2001:db8::9/64"},
	} {
		link, err := links.LinkByName("uplink")
		if err != nil {
			w.t.Fatal(err)
		}
		for _, text := range texts {
			address, err := netlink.ParseAddr(text)
			if err != nil {
				w.t.Fatal(err)
			}
			address.Flags = unix.IFA_F_NODAD
			if err := links.AddrAdd(link, address); err != nil {
				w.t.Fatal(err)
			}
		}
		if err := links.LinkSetUp(link); err != nil {
			w.t.Fatal(err)
		}
	}
	if err := errors.Join(linkstate.WaitUp(here, "uplink"), linkstate.WaitUp(w.external.Links(), "uplink")); err != nil {
		w.t.Fatal(err)
	}
	there := w.external.Links()
	link, err := there.LinkByName("uplink")
	if err != nil {
		w.t.Fatal(err)
	}
	for _, gateway := range []net.IP{net.IPv4(192, 0, 2, 1), net.ParseIP("2001:db8::1")} {
		if err := there.RouteAdd(&netlink.Route{LinkIndex: link.Attrs().Index, Gw: gateway}); err != nil {
			w.t.Fatal(err)
		}
	}
}

// pod attaches a pod that responds on TCP and UDP port 8080 with its name and the client's address.
func (w *testbed) pod(name string) (*nstest.Namespace, string) {
	w.t.Helper()
	ns := nstest.New(w.t)
	ip, err := w.network.Attach(w.t.Context(), name, ns.Path())
	if err != nil {
		w.t.Fatal(err)
	}
	l, p := ns.Listen("tcp4", ":8080"), ns.ListenPacket("udp4", ":8080")
	nstest.Serve(l, p, name)
	return ns, ip.String()
}

// sync applies Service web with these endpoints. change edits its spec, and may be nil.
func (w *testbed) sync(change func(*corev1.ServiceSpec), endpoints ...discoveryv1.Endpoint) {
	w.t.Helper()
	w.syncService(func(s *corev1.Service) {
		if change != nil {
			change(&s.Spec)
		}
	}, endpoints...)
}

func (w *testbed) syncService(change func(*corev1.Service), endpoints ...discoveryv1.Endpoint) {
	w.t.Helper()
	s := slice(endpoints...)
	// The same pods serve UDP under another port name.
	s.Ports = append(s.Ports, discoveryv1.EndpointPort{
		Name: new("udp"), Port: new(int32(8080)), Protocol: new(corev1.ProtocolUDP),
	})
	web := service(func(spec *corev1.ServiceSpec) {
		spec.Ports = append(spec.Ports, corev1.ServicePort{Name: "udp", Protocol: corev1.ProtocolUDP, Port: 80})
	})
	change(web)
	batch := services.Batch{Services: []*corev1.Service{web}, Slices: []*discoveryv1.EndpointSlice{s}}
	if err := w.proxy.Sync(context.Background(), batch); err != nil {
		w.t.Fatal(err)
	}
}

// client is the network namespace to dial from; nil is the node itself.
type client = *nstest.Namespace

// expect checks that each of the named pods responds, and no other. Unless source is empty, they must see it as the client's address.
func (w *testbed) expect(from client, network, address, source string, names ...string) {
	w.t.Helper()
	count := map[string]int{}
	for range 40 * len(names) {
		name, seen, err := nstest.Ask(from, network, address, timeout)
		if err != nil {
			w.t.Errorf("%s %s: %v", network, address, err)
			return
		}
		if source != "" && seen != source {
			w.t.Errorf("%s %s: %s saw %s, want %s", network, address, name, seen, source)
			return
		}
		count[name]++
	}
	for _, name := range names {
		// 40 are expected; the probability of fewer than 10 is one in millions.
		if count[name] < 10 {
			w.t.Errorf("%s %s: %v, want an even share for each of %v", network, address, count, names)
		}
		delete(count, name)
	}
	if len(count) > 0 {
		w.t.Errorf("%s %s: also answered by %v", network, address, count)
	}
}

func (w *testbed) expectRefused(from client, network, address string) {
	w.t.Helper()
	before := w.repeatedSYNs(from)
	_, _, err := nstest.Ask(from, network, address, timeout)
	// The node's own UDP packet is rejected in the output hook, which the sender sees as EPERM.
	rejected := from == nil && network == "udp4" && errors.Is(err, syscall.EPERM)
	if !rejected && !errors.Is(err, syscall.ECONNREFUSED) {
		w.t.Errorf("%s %s: %v, want refusal", network, address, err)
	}
	if w.repeatedSYNs(from) != before {
		w.t.Errorf("%s %s: the first SYN was not refused", network, address)
	}
}

// repeatedSYNs returns the kernel's counter of retransmitted SYNs in the client's namespace.
func (w *testbed) repeatedSYNs(from client) string {
	w.t.Helper()
	var text []byte
	var err error
	read := func() { text, err = os.ReadFile("/proc/thread-self/net/netstat") }
	if from == nil {
		read()
	} else {
		from.Do(read)
	}
	names, values, _ := strings.Cut(string(text), "\n")
	column := slices.Index(strings.Fields(names), "TCPSynRetrans")
	if column < 0 {
		w.t.Fatalf("no counter TCPSynRetrans: %v", err)
	}
	return strings.Fields(values)[column]
}

func (w *testbed) expectDropped(from client, network, address string) {
	w.t.Helper()
	_, _, err := nstest.Ask(from, network, address, 300*time.Millisecond)
	if e := net.Error(nil); !errors.As(err, &e) || !e.Timeout() {
		w.t.Errorf("%s %s: %v, want a timeout", network, address, err)
	}
}

func exposed(s *corev1.ServiceSpec) {
	s.Type, s.Ports[0].NodePort, s.Ports[1].NodePort = corev1.ServiceTypeNodePort, 30080, 30080
	s.ExternalIPs = []string{"198.51.100.7"}
}

func TestPacketsToEveryKindOfAddress(t *testing.T) {
	w := newTestbed(t)
	a, aIP := w.pod("a")
	_, bIP := w.pod("b")
	_, cIP := w.pod("c")
	w.sync(exposed, endpoint(bIP, "n1", nil), endpoint(cIP, "n1", nil))

	for _, network := range []string{"tcp4", "udp4"} {
		w.expect(a, network, "10.96.0.10:80", aIP, "b", "c")
		w.expect(nil, network, "10.96.0.10:80", "10.32.7.1", "b", "c")
		w.expect(a, network, "192.0.2.1:30080", aIP, "b", "c")
		w.expect(nil, network, "192.0.2.1:30080", "192.0.2.1", "b", "c")
		w.expect(w.external, network, "192.0.2.1:30080", "192.0.2.9", "b", "c")
		w.expect(w.external, network, "198.51.100.7:80", "192.0.2.9", "b", "c")
		w.expect(a, network, "198.51.100.7:80", aIP, "b", "c")
	}
}

func TestHairpin(t *testing.T) {
	w := newTestbed(t)
	b, bIP := w.pod("b")
	w.sync(exposed, endpoint(bIP, "n1", nil))
	for _, network := range []string{"tcp4", "udp4"} {
		w.expect(b, network, "10.96.0.10:80", "10.32.7.1", "b")
		w.expect(b, network, "192.0.2.1:30080", "10.32.7.1", "b")
	}
}

func TestRejectAndDrop(t *testing.T) {
	w := newTestbed(t)
	a, _ := w.pod("a")
	_, bIP := w.pod("b")
	w.sync(exposed)
	for _, network := range []string{"tcp4", "udp4"} {
		for _, from := range []client{a, nil} {
			w.expectRefused(from, network, "10.96.0.10:80")   // no endpoints
			w.expectRefused(from, network, "10.96.0.10:81")   // no such port
			w.expectRefused(from, network, "10.96.77.77:80")  // no such Service
			w.expectRefused(from, network, "192.0.2.1:30080") // no endpoints
		}
		w.expectRefused(w.external, network, "192.0.2.1:30080")
		w.expectRefused(w.external, network, "198.51.100.7:80")
	}
	local := func(s *corev1.ServiceSpec) {
		exposed(s)
		s.ExternalTrafficPolicy = corev1.ServiceExternalTrafficPolicyLocal
		s.InternalTrafficPolicy = new(corev1.ServiceInternalTrafficPolicyLocal)
	}
	w.sync(local, endpoint(bIP, "elsewhere", nil))
	w.expectDropped(a, "tcp4", "10.96.0.10:80")
	w.expectDropped(w.external, "tcp4", "192.0.2.1:30080")
	w.expect(a, "tcp4", "192.0.2.1:30080", "", "b") // the external policy does not apply to pods
	w.sync(local, endpoint(bIP, "n1", nil))
	w.expect(w.external, "tcp4", "192.0.2.1:30080", "192.0.2.9", "b")
	w.expect(a, "tcp4", "10.96.0.10:80", "", "b")
}

func TestAffinity(t *testing.T) {
	w := newTestbed(t)
	a, _ := w.pod("a")
	names := map[string]string{}
	var endpoints []discoveryv1.Endpoint
	for _, name := range []string{"b", "c", "d"} {
		_, ip := w.pod(name)
		names[name] = ip
		endpoints = append(endpoints, endpoint(ip, "n1", nil))
	}
	sticky := func(s *corev1.ServiceSpec) {
		exposed(s)
		s.SessionAffinity = corev1.ServiceAffinityClientIP
	}
	w.sync(sticky, endpoints...)
	var kept string
	for _, from := range []client{a, nil, w.external} {
		address := "10.96.0.10:80"
		if from == w.external {
			address = "192.0.2.1:30080"
		}
		first, _, err := nstest.Ask(from, "tcp4", address, timeout)
		if err != nil {
			t.Fatal(err)
		}
		w.expect(from, "tcp4", address, "", first)
		if from == a {
			kept = first
		}
	}
	// The target is removed: the client gets another one, and keeps it.
	rest := endpoints[:0:0]
	for _, e := range endpoints {
		if e.Addresses[0] != names[kept] {
			rest = append(rest, e)
		}
	}
	w.sync(sticky, rest...)
	second, _, err := nstest.Ask(a, "tcp4", "10.96.0.10:80", timeout)
	if err != nil || second == kept {
		t.Fatalf("after %s left: %s, %v", kept, second, err)
	}
	w.expect(a, "tcp4", "10.96.0.10:80", "", second)
	// The first target returns, and the client does not move.
	w.sync(sticky, endpoints...)
	w.expect(a, "tcp4", "10.96.0.10:80", "", second)
}

func TestUDPClientLeavesRemovedEndpoint(t *testing.T) {
	w := newTestbed(t)
	a, _ := w.pod("a")
	_, bIP := w.pod("b")
	_, cIP := w.pod("c")
	w.sync(nil, endpoint(bIP, "n1", nil))
	conn, err := a.Dial("udp4", "10.96.0.10:80", timeout)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	if name, _, err := nstest.AskOn(conn, timeout); err != nil || name != "b" {
		t.Fatalf("%s, %v", name, err)
	}
	w.sync(nil, endpoint(cIP, "n1", nil))
	if name, _, err := nstest.AskOn(conn, timeout); err != nil || name != "c" {
		t.Errorf("after b left: %q, %v; want c", name, err)
	}
	// The same after a restart, when the proxy does not know what has changed.
	w.open()
	w.sync(nil, endpoint(bIP, "n1", nil))
	if name, _, err := nstest.AskOn(conn, timeout); err != nil || name != "b" {
		t.Errorf("after a restart: %q, %v; want b", name, err)
	}
}

func TestLoadBalancerSourceRanges(t *testing.T) {
	w := newTestbed(t)
	a, _ := w.pod("a")
	_, bIP := w.pod("b")
	balanced := func(ranges ...string) func(*corev1.Service) {
		return func(s *corev1.Service) {
			s.Spec.Type, s.Spec.LoadBalancerSourceRanges = corev1.ServiceTypeLoadBalancer, ranges
			s.Status.LoadBalancer.Ingress = []corev1.LoadBalancerIngress{{IP: "198.51.100.8"}}
		}
	}
	w.syncService(balanced("192.0.2.8/31", "203.0.113.0/24"), endpoint(bIP, "n1", nil))
	w.expect(w.external, "tcp4", "198.51.100.8:80", "192.0.2.9", "b")
	w.expectDropped(a, "tcp4", "198.51.100.8:80")
	w.expect(a, "tcp4", "10.96.0.10:80", "", "b") // source ranges do not apply to the cluster IP
	w.syncService(balanced("10.32.0.0/12"), endpoint(bIP, "n1", nil))
	w.expectDropped(w.external, "tcp4", "198.51.100.8:80")
	w.expect(a, "tcp4", "198.51.100.8:80", "", "b")
	w.syncService(balanced(), endpoint(bIP, "n1", nil))
	w.expect(w.external, "tcp4", "198.51.100.8:80", "192.0.2.9", "b")
}

func TestHostPort(t *testing.T) {
	w := newTestbed(t)
	a, _ := w.pod("a")
	_, bIP := w.pod("b")
	ports := []HostPort{{Port: 9000, Protocol: corev1.ProtocolTCP, PodIP: netip.MustParseAddr(bIP), PodPort: 8080}}
	w.sync(nil)
	if err := w.proxy.SetHostPorts(t.Context(), "b", ports); err != nil {
		t.Fatal(err)
	}
	for _, from := range []client{a, nil, w.external} {
		w.expect(from, "tcp4", "192.0.2.1:9000", "", "b")
	}
	if err := w.proxy.SetHostPorts(t.Context(), "b", nil); err != nil {
		t.Fatal(err)
	}
	w.expectRefused(w.external, "tcp4", "192.0.2.1:9000")
}

// A restarted peer replaces the ruleset atomically: open connections survive, and new ones never fail.
func TestProxyRestartBreaksNoConnection(t *testing.T) {
	w := newTestbed(t)
	a, _ := w.pod("a")
	_, bIP := w.pod("b")
	w.sync(exposed, endpoint(bIP, "n1", nil))
	open, err := a.Dial("tcp4", "10.96.0.10:80", timeout)
	if err != nil {
		t.Fatal(err)
	}
	defer open.Close()
	if _, _, err := nstest.AskOn(open, timeout); err != nil {
		t.Fatal(err)
	}
	stop, failed := make(chan struct{}), make(chan error, 1)
	go func() {
		defer close(failed)
		for {
			select {
			case <-stop:
				return
			default:
			}
			if _, _, err := nstest.Ask(a, "tcp4", "10.96.0.10:80", timeout); err != nil {
				failed <- err
				return
			}
		}
	}()
	before, err := w.proxy.Dump(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	for range 20 {
		w.open()
		// Before its first Sync, a new process may remove the ports of a pod that exited while no peer ran.
		if err := w.proxy.SetHostPorts(t.Context(), "gone", nil); err != nil {
			t.Fatal(err)
		}
		w.sync(exposed, endpoint(bIP, "n1", nil))
	}
	close(stop)
	if err := <-failed; err != nil {
		t.Errorf("a new connection during restarts: %v", err)
	}
	if after, err := w.proxy.Dump(t.Context()); err != nil || after != before {
		t.Errorf("after restarts: %v\n%s\nbefore:\n%s", err, after, before)
	}
	if _, err := open.Write([]byte("hello\n")); err != nil {
		t.Fatal(err)
	}
	if got, _, err := nstest.AskOn(open, timeout); err != nil || got != "hello" {
		t.Errorf("the open connection: %q, %v", got, err)
	}
}

func TestEndpointChangesFailNoRequest(t *testing.T) {
	w := newTestbed(t)
	a, _ := w.pod("a")
	_, bIP := w.pod("b")
	_, cIP := w.pod("c")
	b, c := endpoint(bIP, "n1", nil), endpoint(cIP, "n1", nil)
	w.sync(nil, b, c)
	done := make(chan struct{})
	go func() {
		defer close(done)
		for i := range 200 {
			switch i % 3 {
			case 0:
				w.sync(nil, b)
			case 1:
				w.sync(nil, c)
			default:
				w.sync(nil, b, c)
			}
		}
	}()
	for {
		if _, _, err := nstest.Ask(a, "tcp4", "10.96.0.10:80", timeout); err != nil {
			t.Errorf("while endpoints changed: %v", err)
		}
		select {
		case <-done:
			return
		default:
		}
	}
}
