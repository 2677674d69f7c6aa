package firewall

import (
	"errors"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"shoal/internal/testkit/polling"
	"shoal/mesh/nstest"
)

func TestMain(m *testing.M) { os.Exit(nstest.Main(m, nil)) }

const apiPort = 7443

var pods4, pods6 = netip.MustParsePrefix("10.32.0.0/12"), netip.MustParsePrefix("fd32::/64")

func shell(t *testing.T, script string) string {
	t.Helper()
	out, err := exec.Command("sh", "-ec", script).CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v: %s", script, err, out)
	}
	return string(out)
}

var counters = regexp.MustCompile(`\[\d+:\d+\]|(?m)^#.*\n`)

// ruleset lists all rules of the host. It fails if iptables can no longer read its tables, as in netbirdio/netbird#2725.
func ruleset(t *testing.T) string {
	t.Helper()
	const script = "nft -s list ruleset 2>/dev/null; iptables-nft -S; iptables-legacy-save; ip6tables-legacy-save"
	return counters.ReplaceAllString(shell(t, script), "")
}

// load sets up a host's firewall until the test ends, and returns a consent that was not given yet.
func load(t *testing.T, script string) Consent {
	t.Helper()
	t.Cleanup(func() { flush(t) })
	shell(t, script)
	return Consent(filepath.Join(t.TempDir(), "data", "consent"))
}

func flush(t *testing.T) {
	t.Helper()
	shell(t, `nft list tables 2>/dev/null | grep -v shoal- | while read -r table; do nft delete $table; done
for tool in iptables-legacy ip6tables-legacy; do
	printf '*filter\n:INPUT ACCEPT\n:FORWARD ACCEPT\n:OUTPUT ACCEPT\nCOMMIT\n' | $tool-restore
done`)
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func wantChanges(t *testing.T, consent Consent, port uint16, want bool) {
	t.Helper()
	if changed, err := consent.Apply(t.Context(), port); err != nil || want != (len(changed) > 0) {
		t.Fatalf("Apply changed %q, error %v; want a change: %v", changed, err, want)
	}
}

func wantNames(t *testing.T, want string) func([]string, error) {
	return func(names []string, err error) {
		t.Helper()
		if got := strings.Join(names, "; "); err != nil || (got == "") != (want == "") || !strings.Contains(got, want) {
			t.Errorf("got %q, error %v; want %q", got, err, want)
		}
	}
}

// probe is a connection, and whether the exceptions allow it.
type probe struct {
	what             string
	from             *nstest.Namespace // nil is the host
	network, address string
	allowed          bool
}

// newHost makes this process's namespace a node with two pods and a neighbor, which routes the pod CIDRs and the DNS address to the node.
func newHost(t *testing.T) (probes []probe) {
	a, b, outside := nstest.New(t), nstest.New(t), nstest.New(t)
	t.Cleanup(func() {
		shell(t, "nft flush ruleset; for link in shla shlb eth0; do ip link del $link; done; ip address flush lo scope global")
	})
	shell(t, `sysctl -qw net.ipv4.ip_forward=1 net.ipv6.conf.all.forwarding=1 net.ipv4.conf.all.rp_filter=0 net.ipv4.conf.default.rp_filter=0
connect() {
	ip link add $1 address 02:00:00:00:00:01 type veth peer name eth0 address 02:00:00:00:00:02 netns $2
	ip address add $3.1/24 dev $1; ip address add $4:1/112 dev $1 nodad; ip link set $1 up
	ip neigh add $4:2 lladdr 02:00:00:00:00:02 dev $1
	nsenter --net=$2 sh -ec "ip address add $3.2/24 dev eth0; ip address add $4:2/112 dev eth0 nodad; ip link set eth0 up
		ip neigh add $4:1 lladdr 02:00:00:00:00:01 dev eth0; ip route add default via $3.1; ip route add default via $4:1"
}
connect shla `+a.Path()+` 10.32.1 fd32::1; connect shlb `+b.Path()+` 10.32.2 fd32::2; connect eth0 `+outside.Path()+` 192.0.2 2001:db8:
ip address add 169.254.20.10/32 dev lo
nft -f - <<END
table inet shoal-test {
	chain prerouting {
		type nat hook prerouting priority -100
		ip daddr 10.96.0.1 tcp dport 443 dnat ip to 192.0.2.1:6443
		ip daddr 192.0.2.1 th dport 8080 dnat ip to 10.32.2.2
		ip6 daddr 2001:db8::1 th dport 8080 dnat ip6 to fd32::2:2
		ip daddr 192.0.2.1 meta l4proto { tcp, udp } th dport 443 dnat ip to 10.32.1.1:20443
		ip6 daddr 2001:db8::1 meta l4proto { tcp, udp } th dport 443 dnat ip6 to [fd32::1:1]:20443
	}
}
END`)
	// A second neighbor forges a pod's source address. The host has a route back to it, so an accepted packet gets a response.
	forger := nstest.New(t)
	t.Cleanup(func() { shell(t, "ip link del eth1") })
	shell(t, `ip link add eth1 type veth peer name eth0 netns `+forger.Path()+`; ip address add 10.32.9.1/24 dev eth1; ip link set eth1 up
nsenter --net=`+forger.Path()+` sh -ec "ip address add 10.32.9.2/24 dev eth0; ip link set eth0 up; ip route add default via 10.32.9.1"`)
	nstest.WaitUp(t, nil, "shla", "shlb", "eth0", "eth1")
	for _, address := range []string{"169.254.20.10:53", "10.32.1.1:20443", "[fd32::1:1]:20443", ":6443", ":7443", ":10250", ":5432"} {
		serve(t, address)
	}
	nstest.Serve(b.Listen("tcp", ":8080"), b.ListenPacket("udp", ":8080"), "b")
	nstest.Serve(outside.Listen("tcp", ":80"), outside.ListenPacket("udp", ":80"), "outside")
	add := func(what string, from *nstest.Namespace, allowed bool, networks string, addresses ...string) {
		for network := range strings.FieldsSeq(networks) {
			for _, address := range addresses {
				probes = append(probes, probe{what, from, network, address, allowed})
			}
		}
	}
	add("pod to DNS", a, true, "tcp udp", "169.254.20.10:53")
	add("pod to the API's Service", a, true, "tcp", "10.96.0.1:443")
	add("pod to the API and the kubelet", a, true, "tcp", "192.0.2.1:7443", "192.0.2.1:10250", "[2001:db8::1]:7443", "[2001:db8::1]:10250")
	add("pod to pod", a, true, "tcp udp", "10.32.2.2:8080", "[fd32::2:2]:8080")
	add("pod to the network", a, true, "tcp udp", "192.0.2.2:80", "[2001:db8::2]:80")
	add("pod to the gateway", a, true, "tcp", "192.0.2.1:443", "[2001:db8::1]:443")
	add("host to pod", nil, true, "tcp", "10.32.2.2:8080", "[fd32::2:2]:8080")
	add("client to a published port", outside, true, "tcp udp", "192.0.2.1:8080", "[2001:db8::1]:8080")
	add("client to the gateway", outside, true, "tcp udp", "192.0.2.1:443", "[2001:db8::1]:443")
	add("pod to the host's database", a, false, "tcp", "192.0.2.1:5432", "10.32.1.1:5432", "[fd32::1:1]:5432")
	add("client to the host", outside, false, "tcp", "192.0.2.1:7443", "192.0.2.1:10250", "169.254.20.10:53", "10.32.1.1:20443", "[2001:db8::1]:7443")
	add("client to a pod's address", outside, false, "tcp udp", "10.32.2.2:8080", "[fd32::2:2]:8080")
	add("forged source", forger, false, "tcp", "169.254.20.10:53", "192.0.2.1:10250", "10.32.2.2:8080", "192.0.2.2:80")
	return probes
}

func serve(t *testing.T, address string) {
	t.Helper()
	stream, err := net.Listen("tcp", address)
	must(t, err)
	t.Cleanup(func() { _ = stream.Close() })
	packets, err := net.ListenPacket("udp", address)
	must(t, err)
	t.Cleanup(func() { _ = packets.Close() })
	nstest.Serve(stream, packets, "host")
}

// send expects a response to exactly the probes that want selects.
func send(t *testing.T, probes []probe, want func(probe) bool) {
	t.Helper()
	var all sync.WaitGroup
	for _, p := range probes {
		all.Go(func() {
			_, _, err := nstest.Ask(p.from, p.network, p.address, 200*time.Millisecond)
			for deadline := time.Now().Add(polling.Timeout()); err != nil && want(p) && time.Now().Before(deadline); {
				time.Sleep(50 * time.Millisecond)
				_, _, err = nstest.Ask(p.from, p.network, p.address, 2*time.Second)
			}
			if want(p) != (err == nil) {
				t.Errorf("%s, %s %s: error %v; want a response: %v", p.what, p.network, p.address, err, want(p))
			}
		})
	}
	all.Wait()
}

// both runs a script with $T as the IPv4 and the IPv6 tool of a backend.
func both(backend, script string) string {
	return "for T in iptables-" + backend + " ip6tables-" + backend + "; do\n" + script + "\ndone"
}

const (
	// rejectLast is the layout of Oracle Cloud's images: k3s-io/k3s#977.
	rejectLast = `$T -A INPUT -m state --state RELATED,ESTABLISHED -j ACCEPT; $T -A INPUT -p tcp --dport 22 -j ACCEPT
$T -A INPUT -m comment --comment "all -j ACCEPT the rest" -j REJECT; $T -A FORWARD -j REJECT`
	// rejectInChain is the layout of ufw after `ufw default reject`, under which pods lose DNS and the API: canonical/microk8s#2418.
	rejectInChain = `for hook in INPUT FORWARD OUTPUT; do
	$T -N ufw-before-$hook; $T -A ufw-before-$hook -m conntrack --ctstate INVALID -j DROP; $T -A $hook -j ufw-before-$hook
	$T -N ufw-reject-$hook; $T -A ufw-reject-$hook -j REJECT; $T -A $hook -j ufw-reject-$hook
done
$T -I OUTPUT -m conntrack --ctstate ESTABLISHED -j ACCEPT`
	// docker is what Docker adds when it starts: kubernetes/kubernetes#40182.
	docker   = `$T -N DOCKER-USER; $T -A DOCKER-USER -j RETURN; $T -I FORWARD -j DOCKER-USER; $T -P FORWARD DROP`
	inetDrop = `nft 'add table inet filter
add chain inet filter input { type filter hook input priority 0; policy drop; }
add rule inet filter input meta l4proto tcp ct original proto-dst 22 accept
add chain inet filter forward { type filter hook forward priority 0; policy drop; }'`
)

func perVersion(table string) string {
	return `for table in "ip ` + table + `" "ip6 ` + table + `"; do nft add table $table; for hook in input forward; do
nft "add chain $table $hook { type filter hook $hook priority 0; }; add rule $table $hook counter reject"; done; done`
}

func TestFixOpensWhatPodsNeedAndNoMore(t *testing.T) {
	probes := newHost(t)
	send(t, probes, func(probe) bool { return true })
	for name, c := range map[string]struct{ script, named string }{
		"iptables with REJECT": {both("nft", rejectLast), "iptables (INPUT, FORWARD in table ip6 filter)"},
		"iptables-legacy":      {both("legacy", rejectLast), "iptables-legacy (INPUT, FORWARD in table ip filter)"},
		"REJECT in a chain":    {both("nft", rejectInChain), "ufw (INPUT, FORWARD, OUTPUT in table ip filter)"},
		"legacy, in a chain":   {both("legacy", rejectInChain), "ufw (INPUT, FORWARD, OUTPUT in table ip6 filter)"},
		"inet filter":          {inetDrop, "nftables (input, forward in table inet filter)"},
		"Docker and nftables":  {both("nft", docker) + "\n" + inetDrop, "Docker (FORWARD in table ip filter)"},
		"a table per version":  {perVersion("host"), "nftables (input, forward in table ip6 host)"},
		"a table of two tools": {perVersion("filter") + "\n" + both("nft", docker), "Docker (input, forward, FORWARD in table ip filter)"},
	} {
		t.Run(name, func(t *testing.T) {
			flush(t) // the first listing would otherwise lack the legacy tables
			consent := load(t, c.script)
			before := ruleset(t)
			wantChanges(t, consent, apiPort, false)
			wantNames(t, c.named)(Closed(t.Context(), pods4, pods6))
			wantNames(t, "in table")(DropsForwarded(t.Context(), pods4))
			send(t, probes[:4], func(probe) bool { return false })

			must(t, consent.Give())
			wantChanges(t, consent, 9443, true)
			wantChanges(t, consent, apiPort, true)
			wantChanges(t, consent, apiPort, false)
			wantNames(t, "")(Closed(t.Context(), pods4, pods6))
			wantNames(t, "")(DropsForwarded(t.Context(), pods4, pods6))
			send(t, probes, func(p probe) bool { return p.allowed })
			if fixed := ruleset(t); strings.Contains(fixed, "9443") {
				t.Errorf("the previous port is still open:\n%s", fixed)
			}

			must(t, consent.Withdraw(t.Context()))
			wantChanges(t, consent, apiPort, false)
			if after := ruleset(t); after != before {
				t.Errorf("before the fix:\n%s\nafter its removal:\n%s", before, after)
			}
		})
	}
}

func TestFixIsRestored(t *testing.T) {
	for _, backend := range []string{"nft", "legacy"} {
		t.Run(backend, func(t *testing.T) {
			consent := load(t, "true")
			must(t, consent.Give())
			wantChanges(t, consent, apiPort, false)
			for _, step := range []struct {
				script string
				breaks bool
			}{
				{docker, true},
				{"$T -I FORWARD -s 192.0.2.66 -j DROP", false},
				{"$T-save | $T-restore", false},
				{"$T -F FORWARD", true},
				{"$T -F", true},
				{"$T -I FORWARD -j REJECT", true},
			} {
				shell(t, "T=iptables-"+backend+"; "+step.script)
				if names, err := Closed(t.Context(), pods4); err != nil || step.breaks != (len(names) > 0) {
					t.Errorf("after %s: closed %q, error %v", step.script, names, err)
				}
				wantChanges(t, consent, apiPort, step.breaks)
				wantNames(t, "")(Closed(t.Context(), pods4))
				if rules := shell(t, "iptables-"+backend+" -S FORWARD"); strings.Count(rules, "SHOAL") != 1 {
					t.Errorf("after %s:\n%s", step.script, rules)
				}
			}
			must(t, consent.Remove(t.Context()))
			wantChanges(t, consent, apiPort, true)
		})
	}
}

func TestFixLeavesBanListsAlone(t *testing.T) {
	consent := load(t, `nft 'add table inet bans; add set inet bans banned { type ipv4_addr; }
add chain inet bans input { type filter hook input priority -1; }; add rule inet bans input ip saddr @banned reject
add rule inet bans input limit rate over 1000/second drop'
iptables-nft -A INPUT -m recent --rcheck -j DROP; iptables-nft -A FORWARD -j ACCEPT; iptables-nft -P FORWARD DROP`)
	must(t, consent.Give())
	wantNames(t, "")(Closed(t.Context(), pods4, pods6))
	wantChanges(t, consent, apiPort, false)
}

// A table may have the names of iptables and rules that only nft can read.
func TestFixOfTableThatIptablesCannotRead(t *testing.T) {
	consent := load(t, `iptables-nft -P FORWARD DROP; nft 'add rule ip filter FORWARD ct state vmap { invalid : drop, established : accept }'`)
	must(t, consent.Give())
	wantChanges(t, consent, apiPort, true)
	wantNames(t, "")(Closed(t.Context(), pods4))
	must(t, consent.Withdraw(t.Context()))
	wantNames(t, "FORWARD")(Closed(t.Context(), pods4))
}

func TestDropsForwardedTrustsTheAdministratorsRules(t *testing.T) {
	for _, backend := range []string{"nft", "legacy"} {
		for rule, want := range map[string]string{
			"-I FORWARD -s 10.32.0.0/12 -j ACCEPT":   "",
			"-I FORWARD -s 10.0.0.0/8 -j ACCEPT":     "",
			"-I FORWARD -i shl+ -j ACCEPT":           "",
			"-I FORWARD -s 10.32.7.0/24 -j ACCEPT":   "FORWARD",
			"-I FORWARD ! -s 10.32.0.0/12 -j ACCEPT": "FORWARD",
			"-I FORWARD -s 10.32.0.0/12 -j REJECT":   "FORWARD",
			"-A FORWARD -s 10.32.0.0/12 -j ACCEPT":   "FORWARD", // after the REJECT
		} {
			t.Run(backend+" "+rule, func(t *testing.T) {
				load(t, both(backend, "$T -A FORWARD -j REJECT")+"\niptables-"+backend+" "+rule)
				wantNames(t, want)(DropsForwarded(t.Context(), pods4, netip.Prefix{}))
				wantNames(t, "table ip6 filter")(DropsForwarded(t.Context(), pods4, pods6))
			})
		}
	}
}

// The kernel lists chains in parts. When chains before a part's start are deleted meanwhile, the list misses as many others.
func TestSnapshotIsConsistentWhileOtherTablesChange(t *testing.T) {
	consent := load(t, `(echo add table ip other; seq -f 'add chain ip other lasting%g' 1000) | nft -f -
nft 'add table inet filter; add chain inet filter input { type filter hook input priority 0; policy drop; }'`)
	must(t, consent.Give())
	wantChanges(t, consent, apiPort, true)
	done := make(chan error)
	go func() {
		done <- exec.CommandContext(t.Context(), "sh", "-ec", `for round in $(seq 15); do
    seq -f 'add chain ip other passing%g' 500 | nft -f -; seq -f 'delete chain ip other passing%g' 500 | nft -f -
done`).Run()
	}()
	for {
		select {
		case err := <-done:
			must(t, err)
			return
		default:
		}
		tables, err := readNftables()
		if errors.Is(err, errChanging) {
			continue
		}
		must(t, err)
		if len(tables) != 1 || len(tables[0].chains) != 2 || len(tables[0].closed(input)) > 0 {
			t.Errorf("the snapshot has %d tables: %+v", len(tables), tables)
		}
	}
}
