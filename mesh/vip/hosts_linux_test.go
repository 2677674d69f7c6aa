package vip

import (
	"net/netip"
	"os/exec"
	"strings"
	"testing"
)

// A pod sees each node's IP as the source, and a joining node is added without replacing the table.
func TestHostSNATFollowsNodes(t *testing.T) {
	w := newTestbed(t)
	_, pod := w.pod("a")
	host := func(pods, address string) Host {
		return Host{netip.MustParsePrefix(pods), netip.MustParseAddr(address)}
	}
	nft := func(command string) (firstLine string) {
		out, err := exec.CommandContext(t.Context(), "nft", "--handle", command, "table", "ip", hostsTable).CombinedOutput()
		if err != nil {
			t.Fatalf("nft %s: %v: %s", command, err, out)
		}
		firstLine, _, _ = strings.Cut(string(out), "\n")
		return firstLine
	}
	expectSource := func(want string, hosts ...Host) {
		t.Helper()
		if err := w.proxy.SetHosts(t.Context(), append(hosts, host("203.0.113.0/24", "198.51.100.3"))); err != nil {
			t.Fatal(err)
		}
		w.expect(w.external, "tcp4", pod+":8080", want, "a")
	}
	const outside = "192.0.2.8/29" // the external host's address is the first of this CIDR
	expectSource("192.0.2.9")
	before := nft("list")
	expectSource("198.51.100.1", host(outside, "198.51.100.1"))
	if after := nft("list"); after != before {
		t.Errorf("%q was replaced by %q for a host that joined", before, after)
	}
	expectSource("198.51.100.2", host(outside, "198.51.100.2"))
	expectSource("192.0.2.9")
	if !w.proxy.AddHosts(t.Context(), []Host{host(outside, "198.51.100.4")}) || w.proxy.AddHosts(t.Context(), []Host{host(outside, "198.51.100.5")}) {
		t.Error("AddHosts must accept a pod CIDR exactly once")
	}
	w.expect(w.external, "tcp4", pod+":8080", "198.51.100.4", "a")
	expectSource("192.0.2.9")
	nft("delete")
	expectSource("198.51.100.1", host(outside, "198.51.100.1"))
}
