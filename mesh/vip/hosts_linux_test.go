package vip

import (
	"net/netip"
	"os/exec"
	"strings"
	"testing"
)

// TestHostsComeAndGo: a pod sees each under its own address, and one that joins is added to the table that stands.
func TestHostsComeAndGo(t *testing.T) {
	w := newWorld(t)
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
	sees := func(want string, hosts ...Host) {
		t.Helper()
		if err := w.proxy.SetHosts(t.Context(), append(hosts, host("203.0.113.0/24", "198.51.100.3"))); err != nil {
			t.Fatal(err)
		}
		w.expect(w.outside, "tcp4", pod+":8080", want, "a")
	}
	const outside = "192.0.2.8/29" // its address is the first of these
	sees("192.0.2.9")
	before := nft("list")
	sees("198.51.100.1", host(outside, "198.51.100.1"))
	if after := nft("list"); after != before {
		t.Errorf("%q was replaced by %q for a host that joined", before, after)
	}
	sees("198.51.100.2", host(outside, "198.51.100.2"))
	sees("192.0.2.9")
	if !w.proxy.AddHosts(t.Context(), []Host{host(outside, "198.51.100.4")}) || w.proxy.AddHosts(t.Context(), []Host{host(outside, "198.51.100.5")}) {
		t.Error("a host can be added once")
	}
	w.expect(w.outside, "tcp4", pod+":8080", "198.51.100.4", "a")
	sees("192.0.2.9")
	nft("delete")
	sees("198.51.100.1", host(outside, "198.51.100.1"))
}
