package hostaddr

import (
	"net"
	"net/netip"
	"testing"
)

// A peer that resumes finds its predecessor's pod network on the host, and must not take an address of it for the host's own.
func TestTheClustersOwnAddressesAreNotTheHosts(t *testing.T) {
	address := func(text string) net.Addr {
		ip, network, err := net.ParseCIDR(text)
		if err != nil {
			t.Fatal(err)
		}
		return &net.IPNet{IP: ip, Mask: network.Mask}
	}
	pods, services := netip.MustParsePrefix("10.32.0.0/12"), netip.MustParsePrefix("10.96.0.0/16")
	got := outside([]net.Addr{address("127.0.0.1/8"), address("10.32.0.1/32"), address("10.96.0.1/32"), address("192.0.2.7/24")}, pods, services)
	if want := netip.MustParseAddr("192.0.2.7"); got != want {
		t.Errorf("%v, want %v", got, want)
	}
	if got := outside([]net.Addr{address("10.32.0.1/32")}, pods, services); got.IsValid() {
		t.Errorf("only pod addresses: %v", got)
	}
}

// A VPN took over the address at a restart: https://github.com/hashicorp/nomad/issues/11981
func TestKeep(t *testing.T) {
	on := func(link, address string) local {
		return local{Choice{netip.MustParseAddr(address), link}, link == "tun0"}
	}
	old, renewed, six := on("eth0", "192.0.2.7"), on("eth0", "192.0.2.8"), on("eth0", "2001:db8::7")
	vpn, wifi, bridge := on("tun0", "10.8.0.6"), on("wlan0", "198.51.100.7"), on("docker0", "172.17.0.1")
	for name, test := range map[string]struct {
		last       Choice
		has        []local // the first is the default
		unrouted   bool
		want, next local
	}{
		"the first start":                {has: []local{old, vpn}, want: old, next: old},
		"a VPN has the default route":    {last: old.Choice, has: []local{vpn, old}, want: old, next: old},
		"an upgrade beside a VPN":        {last: Choice{Address: old.Address}, has: []local{vpn, old}, want: old, next: old},
		"the address is gone":            {last: old.Choice, has: []local{renewed}, want: renewed, next: renewed},
		"it is gone beside a VPN":        {last: old.Choice, has: []local{vpn, six, renewed}, want: renewed, next: renewed},
		"another interface has replaced": {last: old.Choice, has: []local{wifi}, want: wifi, next: wifi},
		"only a VPN, until DHCP":         {last: old.Choice, has: []local{vpn}, want: vpn, next: old},
		"only IPv6, until DHCP":          {last: old.Choice, has: []local{six}, want: six, next: old},
		"only a bridge, until DHCP":      {last: old.Choice, has: []local{bridge}, unrouted: true, want: bridge, next: old},
	} {
		got, next := keep(test.last, test.has, test.has[0].Address, !test.unrouted)
		if got != test.want.Address || next != test.next.Choice {
			t.Errorf("%s: %v, and next %v", name, got, next)
		}
	}
}
