package dataplane

import (
	"net/netip"
	"slices"
	"testing"

	"shoal/internal/rules/guest"
	"shoal/mesh/membership"
)

func TestWaysLeadThroughNoGuest(t *testing.T) {
	at := netip.MustParseAddrPort("192.0.2.1:7443")
	w := waysOf("self", []membership.Member{
		{PeerID: "guest", Address: at, Status: membership.Alive, Guest: true}, {PeerID: "trusted", Address: at, Status: membership.Alive},
	})
	if !slices.Equal(w.open, []string{"trusted"}) {
		t.Errorf("traffic between peers behind a NAT may pass through %v", w.open)
	}
}

func TestWayToAGuestClaimsNoAddress(t *testing.T) {
	node := whole()
	node.Labels = map[string]string{guest.Label: "true"}
	if w := wayTo(node, netip.Prefix{}); w.problem != nil || len(w.shown) > 0 {
		t.Errorf("the guest has the addresses %v: %v", w.shown, w.problem)
	}
}
