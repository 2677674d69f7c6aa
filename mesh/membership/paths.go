package membership

import (
	"slices"
	"strings"
	"time"
)

// A gossip tag is short, so a PeerSet has only the start of each ID, and only the first few peers.
const setPrefix, maxSet = 4, 8

// PeerSet names a few peers in a tag. It is a string, so that Tags stay comparable.
type PeerSet string

// NewPeerSet returns the same set for any order of the IDs.
func NewPeerSet(peerIDs []string) PeerSet {
	var prefixes []string
	for _, id := range slices.Sorted(slices.Values(peerIDs))[:min(len(peerIDs), maxSet)] {
		prefixes = append(prefixes, id[:min(len(id), setPrefix)])
	}
	return PeerSet(strings.Join(prefixes, ","))
}

// Has reports whether a peer is in the set.
func (s PeerSet) Has(peerID string) bool {
	return s != "" && slices.Contains(strings.Split(string(s), ","), peerID[:min(len(peerID), setPrefix)])
}

// Direct reports whether two members behind NAT have both verified that they reach the other's peer port without a relay.
func Direct(a, b Member) bool { return a.Tags.Direct.Has(b.PeerID) && b.Tags.Direct.Has(a.PeerID) }

// DirectTunnel is Direct for the tunnel. Both ends must agree, because WireGuard accepts a pod's packets from only one peer.
func DirectTunnel(a, b Member) bool {
	return Direct(a, b) && a.Tags.Tunnels.Has(b.PeerID) && b.Tags.Tunnels.Has(a.PeerID)
}

// farRoundTrip is the least round trip that counts as far.
const farRoundTrip = 25 * time.Millisecond

func (t Tags) distance() time.Duration { return time.Duration(t.Distance) * time.Millisecond }

// Far returns the live members that are far from the majority, by peer ID: more than half of the live members have less than half of their
// distance. So in a cluster whose hosts are all far apart, or all overloaded, none is far. Nor is any while a live member reports no distance,
// because that member would hand leaderships back.
func Far(members []Member) (far map[string]bool) {
	var distances []time.Duration
	for _, m := range members {
		if m.Status != Alive {
			continue
		}
		if m.Tags.Distance == 0 {
			return nil
		}
		distances = append(distances, m.Tags.distance())
	}
	slices.Sort(distances)
	for _, m := range members {
		if d := m.Tags.distance(); m.Status == Alive && d >= farRoundTrip && d > 2*distances[len(distances)/2] {
			if far == nil {
				far = map[string]bool{}
			}
			far[m.PeerID] = true
		}
	}
	return far
}

// Apart estimates the round trip between two members from their tags. It is 0 unless they are far apart.
func Apart(a, b Member) time.Duration {
	longer := max(a.Tags.distance(), b.Tags.distance())
	if longer < farRoundTrip || a.PeerID == b.PeerID || a.Tags.Near.Has(b.PeerID) || b.Tags.Near.Has(a.PeerID) {
		return 0
	}
	return longer
}
