package dataplane

import (
	"context"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"time"

	corev1 "k8s.io/api/core/v1"

	"shoal/internal/rules/guest"
	"shoal/mesh/dualstack"
	"shoal/mesh/membership"
	"shoal/mesh/relay"
	"shoal/mesh/tunnel"
	"shoal/mesh/vip"
	"shoal/peer/pki"
	"shoal/peer/state/records"
	"shoal/placement"
)

// natKeepAlive is how often a peer behind a NAT lets each other one know where its packets come from. NATs forget after 30 s and more.
const natKeepAlive = 25 * time.Second

// speakEvery is how often a peer behind a NAT sends each other one something that is no mere keepalive. If nothing comes back, WireGuard agrees
// upon new keys after 15 s: it takes that when the other one has started anew, and has no way to send first.
const speakEvery = 10 * time.Second

// speak does so until ctx ends.
func (d *DataPlane) speak(ctx context.Context) error {
	socket, err := net.ListenUDP("udp", nil)
	if err != nil {
		return fmt.Errorf("open a socket to speak through the NAT: %w", err)
	}
	defer socket.Close()
	look := time.NewTicker(speakEvery)
	defer look.Stop()
	for {
		if hosts := d.spokenTo.Load(); hosts != nil {
			for _, host := range *hosts {
				// Whether it arrives is WireGuard's to find out.
				_, _ = socket.WriteToUDPAddrPort([]byte{0}, netip.AddrPortFrom(host, discard))
			}
		}
		select {
		case <-ctx.Done():
			return nil
		case <-look.C:
		}
	}
}

// discard is the port for what nobody reads (RFC 863).
const discard = 9

// way is all that other hosts need of a Node to reach it and its pods, and to leave its addresses alone.
type way struct {
	peer     tunnel.Peer
	hosts    []vip.Host
	shown    []netip.Addr // all addresses that it shows
	excluded bool         // from the traffic of clients outside
	problem  error        // why the tunnel cannot lead there
}

func wayTo(node *corev1.Node, second netip.Prefix) way {
	var w way
	_, w.excluded = node.Labels[corev1.LabelNodeExcludeBalancers]
	if w.peer, w.problem = tunnelPeer(node, second); w.problem == nil {
		w.hosts = addressed(node, w.peer.AllowedIPs)
	}
	if guest.Is(node) {
		return w // a guest chooses its addresses, and could switch off a Service's external IP by claiming it
	}
	for _, shown := range node.Status.Addresses {
		if address, err := netip.ParseAddr(shown.Address); err == nil {
			w.shown = append(w.shown, address.Unmap())
		}
	}
	return w
}

// addressed gives each of a node's pod ranges the node's address of the same IP version, if it has one.
func addressed(node *corev1.Node, ranges []netip.Prefix) []vip.Host {
	var hosts []vip.Host
	for _, pods := range ranges {
		for _, text := range placement.NodeAddresses(node) {
			if address, err := netip.ParseAddr(text); err == nil && address.BitLen() == pods.Addr().BitLen() {
				hosts = append(hosts, vip.Host{Pods: pods, Address: address})
				break
			}
		}
	}
	return hosts
}

// hostsOf are the nodes' own addresses in the pod network: the first of each range.
func hostsOf(peers []tunnel.Peer) []netip.Addr {
	hosts := make([]netip.Addr, 0, len(peers))
	for _, peer := range peers {
		if len(peer.AllowedIPs) > 0 {
			hosts = append(hosts, peer.AllowedIPs[0].Addr().Next())
		}
	}
	return hosts
}

// ways says how the tunnel gets past NATs, by what gossip knows.
type ways struct {
	self   string          // peer ID
	behind map[string]bool // peers to which nobody can send first
	open   []string        // live full peers that everybody can reach, and that have a node
	direct map[string]bool // peers with a direct path: true once the tunnel is known to work there (direct.go)
}

func waysOf(self string, members []membership.Member) ways {
	w := ways{self: self, behind: map[string]bool{}, direct: map[string]bool{}}
	own, neighbors := directNeighbors(self, members)
	for _, neighbor := range neighbors {
		w.direct[neighbor.PeerID] = membership.DirectTunnel(own, neighbor)
	}
	for _, member := range members {
		switch {
		case relay.Leads(member.Address):
			w.behind[member.PeerID] = true
		case member.Status == membership.Alive && !member.Tags.Witness && !member.Guest:
			w.open = append(w.open, member.PeerID)
		}
	}
	slices.Sort(w.open)
	return w
}

// same reports whether both lead alike. Who is alive matters only if somebody needs another's help.
func (w ways) same(other ways) bool {
	return maps.Equal(w.behind, other.behind) && maps.Equal(w.direct, other.direct) && (len(w.behind) == 0 || slices.Equal(w.open, other.open))
}

// apply changes what is wanted of the tunnel: a peer behind a NAT speaks first, and keeps on speaking. Between two of them packets go through a
// third, whom both choose alike, unless they have a direct tunnel.
func (w ways) apply(peers []tunnel.Peer) []tunnel.Peer {
	if len(w.behind) == 0 {
		return peers
	}
	out := make([]tunnel.Peer, 0, len(peers))
	through := map[string][]netip.Prefix{}
	for _, peer := range peers {
		switch works, direct := w.direct[peer.ID]; {
		case w.behind[w.self] && w.behind[peer.ID] && !works:
			if order := relay.Order(relay.Pair(w.self, peer.ID), w.open); len(order) > 0 {
				through[order[0]] = append(through[order[0]], peer.AllowedIPs...)
			}
			if !direct {
				continue
			}
			peer.AllowedIPs = nil
			peer.KeepAlive = natKeepAlive
		case w.behind[w.self]:
			peer.KeepAlive = natKeepAlive
		case w.behind[peer.ID]:
			peer.Endpoint = netip.AddrPort{}
		}
		out = append(out, peer)
	}
	for i := range out {
		out[i].AllowedIPs = slices.Concat(out[i].AllowedIPs, through[out[i].ID])
	}
	return out
}

// tunnelPeer reads from a Node what its peer has written there.
func tunnelPeer(node *corev1.Node, second netip.Prefix) (tunnel.Peer, error) {
	key, err := pki.ParseWireGuardKey(node.Annotations[records.WireGuardKeyAnnotation])
	if err != nil {
		return tunnel.Peer{}, fmt.Errorf("annotation %s: %w", records.WireGuardKeyAnnotation, err)
	}
	port, err := strconv.ParseUint(node.Annotations[records.WireGuardPortAnnotation], 10, 16)
	if err != nil {
		return tunnel.Peer{}, fmt.Errorf("annotation %s: %w", records.WireGuardPortAnnotation, err)
	}
	pods, err := netip.ParsePrefix(node.Spec.PodCIDR)
	if err != nil {
		return tunnel.Peer{}, fmt.Errorf("pod CIDR: %w", err)
	}
	for _, address := range node.Status.Addresses {
		if address.Type != corev1.NodeInternalIP {
			continue
		}
		ip, err := netip.ParseAddr(address.Address)
		if err != nil {
			return tunnel.Peer{}, err
		}
		ranges := []netip.Prefix{pods}
		if second.IsValid() {
			ranges = append(ranges, dualstack.Range(second, pods))
		}
		return tunnel.Peer{
			ID: node.Annotations[records.PeerAnnotation], PublicKey: tunnel.Key(key), Endpoint: netip.AddrPortFrom(ip, uint16(port)),
			AllowedIPs: ranges,
		}, nil
	}
	return tunnel.Peer{}, fmt.Errorf("it has no %s", corev1.NodeInternalIP)
}
