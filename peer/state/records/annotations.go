package records

import (
	"net/netip"
	"strconv"
)

// What a peer writes on its Node, for the other peers to read.
const (
	PeerAnnotation          = "shoal.io/peer" // the ID of the peer that runs the node
	APIAnnotation           = "shoal.io/api"  // IP:PORT of its API
	WireGuardKeyAnnotation  = "shoal.io/wireguard-public-key"
	WireGuardPortAnnotation = "shoal.io/wireguard-port"
	GatewayPortsAnnotation  = "shoal.io/gateway-ports" // of its addresses, which lead to Ingresses and Gateways, as "80,443,80/ipv6"
	MTUAnnotation           = "shoal.io/mtu"           // of a guest's link; full peers gossip theirs
)

// GatewayPort names a port in GatewayPortsAnnotation, of addresses of the same IP version as at.
func GatewayPort(port int, at netip.Addr) string {
	if at.Is6() {
		return strconv.Itoa(port) + "/ipv6"
	}
	return strconv.Itoa(port)
}
