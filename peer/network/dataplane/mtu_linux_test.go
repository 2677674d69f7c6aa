package dataplane

import (
	"net"
	"net/netip"
	"testing"
)

func TestLinkMTUIsThatOfTheAddressesInterface(t *testing.T) {
	loopback, err := net.InterfaceByName("lo")
	if err != nil {
		t.Fatal(err)
	}
	if got, want := LinkMTU(netip.MustParseAddr("127.0.0.1")), min(loopback.MTU, 1<<16-1); got != want {
		t.Errorf("the MTU of 127.0.0.1 is %d, want %d", got, want)
	}
	for _, absent := range []netip.Addr{netip.MustParseAddr("127.9.9.9"), netip.MustParseAddr("2001:db8::66"), {}} {
		if got := LinkMTU(absent); got != 0 {
			t.Errorf("the MTU of %s, which no interface has, is %d", absent, got)
		}
	}
}
