package dataplane

import (
	"log/slog"
	"net/netip"
	"testing"
	"time"

	"shoal/mesh/membership"
	"shoal/mesh/podnet"
	"shoal/mesh/tunnel"
)

func TestOtherPeersBoundTheMTU(t *testing.T) {
	outer := netip.MustParseAddr("192.0.2.1")
	for _, c := range []struct {
		own               int
		other             uint16
		single, dualStack int
	}{
		{1500, 1400, 1340, 1340},
		{1500, 1280, 1220, 1280},
		{1500, 1, 1220, 1280},
		{1500, 65535, 1440, 1440},
		{9000, 0, 1440, 1440},
		{1000, 1500, 940, 1280},
	} {
		members := []membership.Member{{Status: membership.Alive, Tags: membership.Tags{MTU: c.other}}}
		if single, dual := MTU(outer, false, c.own, members), MTU(outer, true, c.own, members); single != c.single || dual != c.dualStack {
			t.Errorf("own link %d, other link %d: %d, and %d with IPv6; want %d and %d", c.own, c.other, single, dual, c.single, c.dualStack)
		}
	}
}

func TestFlappingLinkIsHeldDown(t *testing.T) {
	pods, err := podnet.Open(t.Context(), podnet.Config{
		PodCIDR: netip.MustParsePrefix("10.32.7.0/24"), ClusterCIDR: netip.MustParsePrefix("10.32.0.0/12"), Links: &podnet.Memory{},
	})
	if err != nil {
		t.Fatal(err)
	}
	p := &Packets{Tunnel: tunnel.New(&tunnel.Memory{}, nil), Pods: pods, Log: slog.New(slog.DiscardHandler)}
	start := time.Now()
	for _, step := range []struct{ second, wanted, applied int }{
		{0, 1440, 1440}, {1, 8940, 8940}, {2, 1400, 1400}, {3, 1440, 1400}, {4, 1300, 1300}, {63, 1440, 1300}, {64, 1440, 1440},
	} {
		p.apply(t.Context(), step.wanted, start.Add(time.Duration(step.second)*time.Second))
		if got := pods.Node().MTU; got != step.applied {
			t.Errorf("after %d s, with links for %d: the pods have %d, want %d", step.second, step.wanted, got, step.applied)
		}
	}
}
