package hostnet

import (
	"net"
	"strings"
	"testing"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"shoal/mesh/podnet"
)

func TestUsesLeaveOutShoalsOwn(t *testing.T) {
	network := func(text string) *net.IPNet {
		parsed, err := netlink.ParseIPNet(text)
		if err != nil {
			t.Fatal(err)
		}
		return parsed
	}
	s := snapshot{
		links: map[int]string{1: "lo", 2: "eth0", 3: "shl0"},
		addresses: []netlink.Addr{
			{LinkIndex: 1, IPNet: network("10.32.0.1/32")}, {LinkIndex: 2, IPNet: network("10.40.1.21/24")},
			{LinkIndex: 3, IPNet: network("10.32.0.1/32")},
			{LinkIndex: 2, IPNet: network("fd32::21/64")}, {LinkIndex: 2, IPNet: network("fe80::1/64")},
		},
		routes: []netlink.Route{
			{Type: unix.RTN_UNICAST, LinkIndex: 2, Dst: network("10.40.1.0/24")},
			{Type: unix.RTN_UNICAST, LinkIndex: 1, Dst: network("10.40.7.0/24")},
			{Type: unix.RTN_UNICAST, Dst: network("10.41.0.0/16")},
			{Type: unix.RTN_UNICAST, LinkIndex: 3, Dst: network("10.32.1.0/24")},
			{Type: unix.RTN_UNICAST, LinkIndex: 9, Dst: network("10.32.0.9/32")},
			{Type: unix.RTN_UNICAST, LinkIndex: 1, Dst: network("10.96.0.0/16"), Src: net.IPv4(10, 32, 0, 1)},
			{Type: unix.RTN_UNICAST, LinkIndex: 1, Dst: network("10.40.1.200/32"), Priority: podnet.FenceMetric + 1},
			{Type: unix.RTN_UNICAST, Family: netlink.FAMILY_V6, LinkIndex: 1, Dst: network("fd32::a20:1/128")},
			{Type: unix.RTN_UNICAST, Family: netlink.FAMILY_V6, LinkIndex: 2},
			{Type: unix.RTN_UNREACHABLE, Dst: network("10.32.0.0/12")},
			{Type: unix.RTN_LOCAL, LinkIndex: 1, Dst: network("10.32.0.1/32")},
		},
		resolvConf: "# nameserver 10.40.1.3\nnameserver 10.40.1.2\r\nnameserver 10.96.0.10\nnameserver\nnameserver fd96::a\n",
	}
	var got []string
	for _, use := range s.uses() {
		got = append(got, use.What)
	}
	const want = "address 10.40.1.21 on eth0, address fd32::21 on eth0, route to 10.40.1.0/24 on eth0, route to 10.40.7.0/24 on lo, " +
		"route to 10.41.0.0/16, route to ::/0 on eth0, DNS server 10.40.1.2, DNS server fd96::a"
	if strings.Join(got, ", ") != want {
		t.Errorf("got %q", got)
	}
}

func TestUsesOfThisHost(t *testing.T) {
	uses, err := Uses()
	if err != nil {
		t.Fatal(err)
	}
	for _, use := range uses {
		if !use.Prefix.IsValid() {
			t.Errorf("%+v", use)
		}
	}
}
