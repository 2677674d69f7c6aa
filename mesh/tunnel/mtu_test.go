package tunnel

import (
	"net/netip"
	"testing"
)

func TestMTU(t *testing.T) {
	v4 := netip.MustParseAddr("192.0.2.1")
	v6 := netip.MustParseAddr("2001:db8::1")
	for _, c := range []struct {
		outer             netip.Addr
		links             []int
		single, dualStack int
	}{
		{v4, []int{1500}, 1440, 1440},
		{v6, []int{1500}, 1420, 1420},
		{v4, []int{1460, 1500}, 1400, 1400},
		{v4, []int{9000, 9000}, 8940, 8940},
		{v4, []int{9000, 1500}, 1440, 1440},
		{v4, []int{9000, 0}, 1440, 1440}, // an unknown MTU
		{v4, []int{65535}, 8940, 8940},
		{v4, nil, 8940, 8940},
		{v4, []int{1500, 1280}, 1220, 1280},
		{v6, []int{1500, 1280}, 1200, 1280},
		{v4, []int{68}, 576, 1280},
	} {
		if single, dual := MTU(c.outer, false, c.links...), MTU(c.outer, true, c.links...); single != c.single || dual != c.dualStack {
			t.Errorf("from %s over %v: %d, and %d with IPv6; want %d and %d", c.outer, c.links, single, dual, c.single, c.dualStack)
		}
	}
}
