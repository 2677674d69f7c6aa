// Package relay reaches peers that accept no inbound connections, such as peers behind a NAT or a firewall.
//
// Such a peer keeps a connection to a few relay peers (Home), which forward its traffic. Its gossip address is derived from its ID (Address). A
// sender computes the same list of relays (Order) and connects through the first one that has the peer (Away). Relayed traffic is encrypted end to
// end: connections use TLS, and gossip packets have their own key. Such peers that share a network bypass the relays (Direct).
package relay

import (
	"cmp"
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"hash/fnv"
	"net/netip"
	"slices"
)

// The services of the peers' port that this package stands on.
const (
	HomeService   = "shoal/home"   // keeps a peer reachable
	CallService   = "shoal/relay"  // leads to one that is
	DirectService = "shoal/direct" // proves a direct path between two such peers, and carries their gossip
)

// range64 begins the addresses: a unique local range of IPv6 (RFC 4193) that no interface has.
const range64 = 0xfd73_686f_616c_0001

// Address is that of a peer to which nobody can connect.
func Address(peerID string) (netip.Addr, error) {
	id, err := hex.DecodeString(peerID)
	if err != nil || len(id) != 8 {
		return netip.Addr{}, fmt.Errorf("%q is not a peer ID", peerID)
	}
	return netip.AddrFrom16([16]byte(append(binary.BigEndian.AppendUint64(nil, range64), id...))), nil
}

// PeerAt is the peer that has an address of this package; false for any other address.
func PeerAt(address netip.Addr) (peerID string, ok bool) {
	bytes := address.As16()
	if binary.BigEndian.Uint64(bytes[:]) != range64 {
		return "", false
	}
	return hex.EncodeToString(bytes[8:]), true
}

// Leads reports whether an address is one of this package.
func Leads(address netip.AddrPort) bool {
	_, behind := PeerAt(address.Addr())
	return behind
}

// Order sorts peers by who is to help reach another one, or to stand between a pair of them. Everybody comes to the same order, each gets
// its share, and who comes or goes changes it for few.
func Order(between string, peers []string) []string {
	weight := func(peer string) uint64 {
		sum := fnv.New64a()
		fmt.Fprint(sum, between, " ", peer) // a hash takes everything
		return mix(sum.Sum64())
	}
	peers = slices.Clone(peers)
	slices.SortFunc(peers, func(a, b string) int { return cmp.Or(cmp.Compare(weight(b), weight(a)), cmp.Compare(a, b)) })
	return peers
}

// mix spreads the last bytes over all bits, which FNV does not do (the finalizer of SplitMix64).
func mix(x uint64) uint64 {
	x = (x ^ x>>30) * 0xbf58476d1ce4e5b9
	x = (x ^ x>>27) * 0x94d049bb133111eb
	return x ^ x>>31
}

// Pair names the way between two peers, the same from both ends.
func Pair(a, b string) string { return min(a, b) + " " + max(a, b) }
