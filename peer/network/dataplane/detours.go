package dataplane

import (
	"maps"
	"slices"

	"shoal/mesh/tunnel"
)

// currentTopology computes how the tunnel routes around NATs and failed links.
func (d *DataPlane) currentTopology() topology {
	w := topologyOf(d.PeerID, d.Members.Members())
	w.detours = detoursOf(d.Node, d.nodes, w.open)
	return w
}

// detoursOf returns the relay for each node to which the link of self is down, by peer ID. Both ends of a link come to the same
// result. A relay that gossip has marked as failed is not used, because a cluster without quorum cannot choose another. PURE.
func detoursOf(self string, nodes map[string]nodeRoute, open []string) map[string]string {
	var reporters []string
	for name, node := range nodes {
		if len(node.links) > 0 {
			reporters = append(reporters, name)
		}
	}
	slices.Sort(reporters)
	detours := map[string]string{}
	for _, reporter := range reporters {
		for _, link := range nodes[reporter].links {
			other := link.Node
			if other == self {
				other = reporter
			} else if reporter != self {
				continue
			}
			to := nodes[other].peer.ID
			via := nodes[link.Via].peer.ID
			if to != "" && other != self && link.Via != self && via != to && slices.Contains(open, via) {
				detours[to] = via
			}
		}
	}
	return detours
}

// detour moves the pod CIDRs behind failed links to their relays. The other end stays a peer without addresses, and its keepalive makes WireGuard
// attempt handshakes. The health probe takes a completed one as proof that the link works again. PURE.
func detour(peers []tunnel.Peer, detours map[string]string) []tunnel.Peer {
	if len(detours) == 0 {
		return peers
	}
	peers = slices.Clone(peers)
	find := func(id string) int { return slices.IndexFunc(peers, func(p tunnel.Peer) bool { return p.ID == id }) }
	for _, id := range slices.Sorted(maps.Keys(detours)) {
		to := find(id)
		via := find(detours[id])
		if to < 0 || via < 0 {
			continue
		}
		peers[via].AllowedIPs = slices.Concat(peers[via].AllowedIPs, peers[to].AllowedIPs)
		peers[to].AllowedIPs = nil
		peers[to].KeepAlive = natKeepAlive
	}
	return peers
}
