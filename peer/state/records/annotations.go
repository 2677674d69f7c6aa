package records

import (
	"net/netip"
	"strconv"
)

// The annotations that a peer sets on its Node, for other peers to read.
const (
	PeerAnnotation          = "shoal.io/peer" // the ID of the peer that runs the node
	APIAnnotation           = "shoal.io/api"  // IP:PORT of its API
	WireGuardKeyAnnotation  = "shoal.io/wireguard-public-key"
	WireGuardPortAnnotation = "shoal.io/wireguard-port"
	GatewayPortsAnnotation  = "shoal.io/gateway-ports" // the ports that serve Ingresses and Gateways, such as "80,443,80/ipv6"
	MTUAnnotation           = "shoal.io/mtu"           // of a guest's link; full peers gossip theirs
)

// GatewayPort formats a port for GatewayPortsAnnotation, for the IP family of at.
func GatewayPort(port int, at netip.Addr) string {
	if at.Is6() {
		return strconv.Itoa(port) + "/ipv6"
	}
	return strconv.Itoa(port)
}
