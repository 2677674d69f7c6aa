package netcheck

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"shoal/internal/netreport"
	"shoal/internal/testkit/polling"
	"shoal/mesh/dns"
	"shoal/mesh/dns/compile"
	"shoal/mesh/dualstack"
	"shoal/mesh/nstest"
	"shoal/mesh/podnet"
	"shoal/mesh/services"
	"shoal/mesh/tunnel"
	"shoal/mesh/vip"
)

func TestMain(m *testing.M) { os.Exit(nstest.Main(m, map[string]func() error{"other": runOtherNode})) }

var (
	clusterCIDR = netip.MustParsePrefix("10.32.0.0/12")
	secondCIDR  = netip.MustParsePrefix("fd32::/64")
)

// The test's process is node 1, and a child process is node 2.
func podCIDR(node byte) netip.Prefix {
	return netip.PrefixFrom(netip.AddrFrom4([4]byte{10, 32, node - 1, 0}), 24)
}

func hostPort(node byte, port uint16) netip.AddrPort {
	return netip.AddrPortFrom(netip.AddrFrom4([4]byte{192, 0, 2, node}), port)
}

func privateKey(node byte) tunnel.Key { return tunnel.Key{8 * node, 31: 64} }

// openNode gives this process a dual-stack pod network, a tunnel to the other node, and a peer port.
func openNode(ctx context.Context, own, other byte) (*podnet.Network, *tunnel.Tunnel, error) {
	const mtu = 1440
	pods, err := podnet.Open(ctx, podnet.Config{PodCIDR: podCIDR(own), ClusterCIDR: clusterCIDR, Second: secondCIDR, MTU: mtu})
	if err != nil {
		return nil, nil, err
	}
	wireGuard, err := tunnel.Open(ctx, tunnel.Config{Interface: fmt.Sprint("shltunnel", own), MTU: mtu, Newcomer: true})
	if err != nil {
		return nil, nil, err
	}
	listener, err := net.Listen("tcp", ":7443")
	if err != nil {
		return nil, nil, err
	}
	go func() {
		for conn, err := listener.Accept(); err == nil; conn, err = listener.Accept() {
			conn.Close()
		}
	}()
	peer := tunnel.Peer{
		ID: "other", PublicKey: privateKey(other).Public(), Endpoint: hostPort(other, 51820), AllowedIPs: []netip.Prefix{podCIDR(other)},
	}
	want := tunnel.Want{PrivateKey: privateKey(own), ListenPort: 51820, Source: pods.Gateway(), Peers: []tunnel.Peer{peer}}
	return pods, wireGuard, wireGuard.Sync(ctx, want)
}

// runOtherNode has no code of the check.
func runOtherNode() error {
	_, wireGuard, err := openNode(context.Background(), 2, 1)
	if err != nil {
		return err
	}
	fmt.Println("ready")
	_, err = io.Copy(io.Discard, os.Stdin)
	return errors.Join(err, wireGuard.Close())
}

type cluster struct {
	host    *Host
	targets Targets
	other   *os.Process
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// openCluster can be called once per process.
func openCluster(t *testing.T) *cluster {
	c := &cluster{other: startOtherNode(t)}
	c.run(t, fmt.Sprintf(`ip link add uplink type veth peer name uplink netns %d; ip address add 192.0.2.1/24 dev uplink; ip link set uplink up
		other ip address add 192.0.2.2/24 dev uplink; other ip link set uplink up; other ip link set lo up`, c.other.Pid))
	nstest.WaitUp(t, nil, "uplink")
	pods, wireGuard, err := openNode(t.Context(), 1, 2)
	must(t, err)
	proxy, err := vip.Open(t.Context(), vip.Config{Node: vip.Node{
		Name: "own", IPs: []netip.Addr{hostPort(1, 0).Addr()},
		PodCIDR: podCIDR(1), ClusterCIDR: clusterCIDR, ServiceCIDR: netip.MustParsePrefix("10.96.0.0/16"),
		Second: vip.Ranges{
			PodCIDR: dualstack.Range(secondCIDR, podCIDR(1)), ClusterCIDR: secondCIDR, ServiceCIDR: netip.MustParsePrefix("fd96::/112"),
		},
	}})
	must(t, err)
	must(t, proxy.Sync(t.Context(), kubernetesService()))
	must(t, proxy.PreferAPI(t.Context(), hostPort(1, 7443), time.Hour)) // as a running peer does
	names, err := dns.Open(t.Context(), dns.Config{Upstreams: []netip.AddrPort{netip.MustParseAddrPort("127.0.0.1:5353")}})
	must(t, err)
	names.Change(compile.NewIndex(names.Domain()).Update(kubernetesService()), true)
	go func() { _ = names.Run(t.Context()) }() // the probes would notice its failure
	c.host = &Host{Pods: pods, Proxy: proxy, Tunnel: wireGuard, Gateway: true}
	c.targets = Targets{
		DNS: dns.DefaultAddress, Name: "kubernetes.default.svc." + names.Domain(),
		API: netip.MustParseAddrPort("10.96.0.1:443"), APIServers: []netip.AddrPort{hostPort(1, 7443), hostPort(2, 7443)}, OwnAPI: hostPort(1, 7443),
		Nodes: []Node{{Name: "other", PeerID: "other", Address: podCIDR(2).Addr().Next(), PeerPort: hostPort(2, 7443)}},
	}
	return c
}

func startOtherNode(t *testing.T) *os.Process {
	stdin, held, err := os.Pipe()
	must(t, err)
	t.Cleanup(func() { held.Close() })
	output, stdout, err := os.Pipe()
	must(t, err)
	defer output.Close()
	process := nstest.Start(t, "other", stdin, stdout)
	must(t, errors.Join(stdin.Close(), stdout.Close()))
	_, err = bufio.NewReader(output).ReadString('\n')
	must(t, err)
	return process
}

func kubernetesService() services.Batch {
	meta := metav1.ObjectMeta{Namespace: "default", Name: "kubernetes", Labels: map[string]string{discoveryv1.LabelServiceName: "kubernetes"}}
	return services.Batch{
		Full: true,
		Services: []*corev1.Service{{ObjectMeta: meta, Spec: corev1.ServiceSpec{
			ClusterIP: "10.96.0.1", ClusterIPs: []string{"10.96.0.1"},
			Ports: []corev1.ServicePort{{Name: "https", Port: 443, Protocol: corev1.ProtocolTCP}},
		}}},
		Slices: []*discoveryv1.EndpointSlice{{
			ObjectMeta: meta, AddressType: discoveryv1.AddressTypeIPv4,
			Ports:     []discoveryv1.EndpointPort{{Name: new("https"), Port: new(int32(7443)), Protocol: new(corev1.ProtocolTCP)}},
			Endpoints: []discoveryv1.Endpoint{{Addresses: []string{"192.0.2.1"}}, {Addresses: []string{"192.0.2.2"}}},
		}},
	}
}

// run runs a script on node 1. The function "other" runs a command on node 2, and "filter HOOK RULES" loads a firewall.
func (c *cluster) run(t *testing.T, script string) string {
	t.Helper()
	prelude := `set -e; other() { nsenter --net --target ` + strconv.Itoa(c.other.Pid) + ` "$@"; }
		filter() { $on nft "add table inet filter; add chain inet filter $1 { type filter hook $1 priority 0; $2; }"; }
		`
	out, err := exec.Command("sh", "-c", prelude+script).CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v: %s", script, err, out)
	}
	return string(out)
}

// await repeats the check until exactly these probes have not passed: with the short intervals of tests, a busy machine can fail others too.
func (c *cluster) await(t *testing.T, wanted ...string) (result netreport.Node) {
	t.Helper()
	nstest.Eventually(t, 2*polling.Timeout(), func() error {
		probes, err := c.host.Check(t.Context(), c.targets)
		must(t, err)
		result = netreport.Of("own", probes)
		var got []string
		for _, probe := range probes {
			if probe.Outcome != netreport.Passed {
				got = append(got, probe.Name+" "+string(probe.Outcome))
			}
		}
		if !slices.Equal(got, wanted) {
			return fmt.Errorf("got %q, want %q: %+v", got, wanted, probes)
		}
		return nil
	})
	return result
}
