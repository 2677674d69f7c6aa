package dns

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/miekg/dns"
	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"

	"shoal/internal/testkit/polling"
	"shoal/mesh/dns/record"
	"shoal/mesh/drift"
	"shoal/mesh/nstest"
	"shoal/mesh/podnet"
	"shoal/mesh/services"
)

const webName = "web.default.svc.cluster.local."

// attachPod returns the network namespace of a pod on this node.
func attachPod(t *testing.T) *nstest.Namespace {
	t.Helper()
	network, err := podnet.Open(t.Context(), podnet.Config{
		PodCIDR: netip.MustParsePrefix("10.32.7.0/24"), ClusterCIDR: netip.MustParsePrefix("10.32.0.0/12"),
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := network.Close(context.Background()); err != nil {
			t.Errorf("close pod network: %v", err)
		}
	})
	pod := nstest.New(t)
	if _, err := network.Attach(t.Context(), "pod", pod.Path()); err != nil {
		t.Fatal(err)
	}
	return pod
}

func serveWeb(t *testing.T, c Config) *Server {
	t.Helper()
	s := startServer(t, c)
	s.Sync(services.Batch{Services: []*corev1.Service{service("web", nil)}})
	return s
}

// expectResolved asks from a pod, and from the host as a hostNetwork pod does.
func expectResolved(t *testing.T, pod *nstest.Namespace, server, name, want string) {
	t.Helper()
	for _, network := range []string{"udp", "tcp"} {
		for from, do := range map[string]func(func()){"pod": pod.Do, "host": func(f func()) { f() }} {
			var reply *dns.Msg
			var err error
			do(func() {
				reply, _, err = (&dns.Client{Net: network, Timeout: timeout}).Exchange(new(dns.Msg).SetQuestion(name, dns.TypeA), server)
			})
			if err != nil || text(reply) != want {
				t.Errorf("%s asks %s over %s for %s: %v, %v; want %s", from, server, network, name, reply, err, want)
			}
		}
	}
}

// hostDNS runs dnsmasq on port 53, as Pi-hole does. It answers every query with 203.0.113.53.
func hostDNS(t *testing.T, options ...string) {
	t.Helper()
	command := exec.Command("/usr/sbin/dnsmasq",
		append([]string{"--no-daemon", "--conf-file=/dev/null", "--no-resolv", "--no-hosts", "--address=/#/203.0.113.53"}, options...)...)
	if err := command.Start(); err != nil {
		t.Fatalf("%v: apt-get install dnsmasq-base", err)
	}
	t.Cleanup(func() {
		_ = command.Process.Kill()
		_ = command.Wait()
	})
	polling.Soon(t, "dnsmasq answers", func(context.Context) error {
		_, err := dns.Exchange(new(dns.Msg).SetQuestion("example.org.", dns.TypeA), "127.0.0.1:53")
		return err
	})
}

func runShell(t *testing.T, command string) {
	t.Helper()
	if out, err := exec.Command("sh", "-ec", command).CombinedOutput(); err != nil {
		t.Fatalf("%s: %v: %s", command, err, out)
	}
}

// The host's server is also the upstream server. With --bind-interfaces it binds DefaultAddress itself, as BIND does.
// https://github.com/containers/aardvark-dns/issues/13, https://github.com/kubernetes-sigs/kubespray/issues/4979
func TestHostDNSServerHasPort53(t *testing.T) {
	for _, options := range [][]string{nil, {"--bind-interfaces"}} {
		for _, hostFirst := range []bool{true, false} {
			t.Run(fmt.Sprint(options, " host first ", hostFirst), func(t *testing.T) {
				pod := attachPod(t)
				// Like a LAN interface, the link needs an address: dnsmasq closes TCP connections from a link without one.
				runShell(t, "ip address add 192.0.2.1/32 dev "+podnet.HostLink("pod"))
				resolvConf := filepath.Join(t.TempDir(), "resolv.conf")
				if err := os.WriteFile(resolvConf, []byte("nameserver 169.254.20.10\nnameserver 127.0.0.1\n"), 0o600); err != nil {
					t.Fatal(err)
				}
				if hostFirst {
					hostDNS(t, options...)
				}
				s := serveWeb(t, Config{ResolvConf: resolvConf})
				if !hostFirst {
					hostDNS(t, options...)
				}
				if got := fmt.Sprint(s.upstreams.list()); got != "[127.0.0.1:53]" {
					t.Fatalf("the upstream servers are %s", got)
				}
				expectResolved(t, pod, DefaultAddress.String(), webName, "10.96.0.10")
				expectResolved(t, pod, DefaultAddress.String(), "example.org.", "203.0.113.53")
				expectResolved(t, pod, "192.0.2.1:53", webName, "203.0.113.53")
			})
		}
	}
}

// A client that keeps its socket must follow each change of port, also behind a firewall that knows only port 53.
// https://github.com/kubernetes/kubernetes/issues/125467, https://github.com/nginx/nginx/issues/279
func TestOneSocketFollowsTheServersPort(t *testing.T) {
	pod := attachPod(t)
	runShell(t, `nft 'add table ip shoal-dns; delete table ip shoal-dns; table inet host {
		chain input { type filter hook input priority 0; policy drop; ct state established accept; th dport 53 accept; }
		chain output { type filter hook output priority 0; policy drop; ct state established accept; th dport 53 accept; }; }'`)
	t.Cleanup(func() { runShell(t, "nft delete table inet host") })
	// Links within a host compute the checksum only of a packet that is fragmented, so the response must exceed the MTU.
	runShell(t, "ip link set mtu 576 dev "+podnet.HostLink("pod"))
	many := slices.Repeat([]netip.Addr{netip.MustParseAddr("192.0.2.7")}, 50)
	conn, err := pod.Dial("udp", DefaultAddress.String(), timeout)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	raw, err := conn.(*net.UDPConn).SyscallConn()
	if err != nil {
		t.Fatal(err)
	}
	direct := Config{Listen: []netip.AddrPort{DefaultAddress}, ResolvConf: noUpstream(t)} // it neither installs nor removes the rules
	for i, c := range []Config{direct, {ResolvConf: noUpstream(t)}, direct, {ResolvConf: noUpstream(t)}} {
		t.Run(fmt.Sprint("start ", i), func(t *testing.T) {
			if err := serveWeb(t, c).Configure(record.Settings{Hosts: map[string][]netip.Addr{"many.example": many}}); err != nil {
				t.Fatal(err)
			}
			query := new(dns.Msg).SetQuestion("many.example.", dns.TypeA).SetEdns0(udpSize, false)
			for _, noChecksum := range []int{0, 1} {
				var option error
				err := raw.Control(func(fd uintptr) { option = unix.SetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_NO_CHECK, noChecksum) })
				if err := errors.Join(err, option); err != nil {
					t.Fatal(err)
				}
				reply, _, err := (&dns.Client{Timeout: timeout}).ExchangeWithConn(query, &dns.Conn{Conn: conn})
				if err != nil || len(reply.Answer) != len(many) {
					t.Fatalf("SO_NO_CHECK=%d: %v, %v", noChecksum, reply, err)
				}
			}
			expectResolved(t, pod, DefaultAddress.String(), webName, "10.96.0.10")
		})
	}
}

func TestRulesAreRestored(t *testing.T) {
	pod := attachPod(t)
	s := serveWeb(t, Config{ResolvConf: noUpstream(t)})
	expectMissing := func(change drift.Change, want string) {
		t.Helper()
		if missing, err := s.Restore(t.Context(), change); err != nil || strings.Join(missing, ", ") != want {
			t.Errorf("restored %q, %v; want %q", missing, err, want)
		}
	}
	expectMissing(drift.Change{All: true}, "")
	// Debian's nftables.service loads a saved listing.
	runShell(t, "saved=$(nft list table ip shoal-dns); nft delete table ip shoal-dns; echo \"$saved\" | nft -f -")
	expectResolved(t, pod, DefaultAddress.String(), webName, "10.96.0.10")
	for command, change := range map[string]drift.Change{
		"nft flush ruleset":                   {Tables: map[drift.Table]struct{}{{Name: TableName}: {}}},
		"nft flush chain ip shoal-dns output": {All: true},
	} {
		runShell(t, command)
		expectMissing(change, "nftables table ip shoal-dns")
		expectResolved(t, pod, DefaultAddress.String(), webName, "10.96.0.10")
	}
	if err := s.RemoveRules(); err != nil {
		t.Fatal(err)
	}
	expectMissing(drift.Change{All: true}, "")
	runShell(t, "! nft list table ip shoal-dns")
}

// openWithoutRules opens a server in a thread to which the kernel refuses every nftables rule.
func openWithoutRules(t *testing.T) (s *Server, err error) {
	config := Config{ResolvConf: noUpstream(t)}
	done := make(chan struct{})
	go func() {
		defer close(done)
		runtime.LockOSThread() // never unlocked, so that the thread exits with this goroutine
		onlyBind := [2]unix.CapUserData{{Effective: 1 << unix.CAP_NET_BIND_SERVICE, Permitted: 1 << unix.CAP_NET_BIND_SERVICE}}
		if err = unix.Capset(&unix.CapUserHeader{Version: unix.LINUX_CAPABILITY_VERSION_3}, &onlyBind[0]); err == nil {
			s, err = Open(t.Context(), config)
		}
	}()
	<-done
	return s, err
}

func TestPort53WithoutRules(t *testing.T) {
	pod := attachPod(t)
	if _, err := Assign(DefaultAddress.Addr()); err != nil {
		t.Fatal(err)
	}
	s, err := openWithoutRules(t)
	if err != nil {
		t.Fatal(err)
	}
	s.Sync(services.Batch{Services: []*corev1.Service{service("web", nil)}})
	expectResolved(t, pod, DefaultAddress.String(), webName, "10.96.0.10")
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	other, err := net.ListenPacket("udp", ":53")
	if err != nil {
		t.Fatal(err)
	}
	defer other.Close()
	if _, err := openWithoutRules(t); !errors.Is(err, unix.EADDRINUSE) || !strings.Contains(err.Error(), "needs port 53") {
		t.Errorf("beside another server: %v", err)
	}
}
