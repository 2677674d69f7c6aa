package vip

import (
	"fmt"
	"net"
	"net/netip"
	"slices"

	discoveryv1 "k8s.io/api/discovery/v1"
)

// Node is what compilation depends on besides the objects.
type Node struct {
	Name string
	Zone string       // topology.kubernetes.io/zone; empty means endpoints' zone hints are ignored
	IPs  []netip.Addr // the node's addresses: where NodePorts and host ports answer
	// Behind is the host's own address if the first of these is its router's, which leads everything to it, as public addresses of clouds do.
	Behind netip.Addr
	// Public is the address of a 1:1 NAT in front of the first of IPs. Clients' packets arrive translated, and those of the node's pods do not.
	Public netip.Addr
	// Silent are the nodes of which this one hears nothing. Their endpoints get no connections from here as long as a Service has others.
	Silent map[string]bool
	// Reserved are ports of the node's addresses that no Service gets, whatever it says.
	Reserved []uint16
	// Further are other addresses on the host's interfaces, and Others are those of other nodes: see Proxy.SetAddresses.
	Further []netip.Addr
	Others  map[netip.Addr]bool
	Entry   Entry

	PodCIDR     netip.Prefix // this node's pods; its first host address is the node's own in the pod network
	ClusterCIDR netip.Prefix // all pods: clients from there, and the nodes, are inside the cluster
	ServiceCIDR netip.Prefix // cluster IPs
	// Second are the same of the other IP version, in a cluster that has both.
	Second Ranges
}

// Own are the addresses that are on the host's interfaces: a program can listen there.
func (n Node) Own() []netip.Addr {
	if !n.Behind.IsValid() {
		return n.IPs
	}
	return append([]netip.Addr{n.Behind}, n.IPs[1:]...)
}

// has reports whether an address is this host's: its programs answer there.
func (n Node) has(a netip.Addr) bool {
	return a.IsLoopback() || a == n.Behind || a == n.Public || slices.Contains(n.IPs, a) || slices.Contains(n.Further, a)
}

// private returns the node's own address for its public address, and any other address unchanged.
func (n Node) private(a netip.Addr) netip.Addr {
	if a == n.Public && n.speaks(a) && len(n.IPs) > 0 {
		return n.IPs[0]
	}
	return a
}

// FurtherOf picks what Further is out of all addresses on the host's interfaces: those that are neither in IPs nor the pod network's.
func (n Node) FurtherOf(interfaces []net.Addr) []netip.Addr {
	var further []netip.Addr
	for _, address := range interfaces {
		prefix, err := netip.ParsePrefix(address.String())
		if err != nil {
			continue
		}
		ip := prefix.Addr().Unmap().WithZone("")
		if !ip.IsLoopback() && !slices.Contains(n.IPs, ip) && !n.ClusterCIDR.Contains(ip) && !n.Second.ClusterCIDR.Contains(ip) {
			further = append(further, ip)
		}
	}
	return further
}

// Problem says why a host port does not lead to its pod, or not always; "" if it does. PURE.
func (n Node) Problem(port HostPort) string {
	switch {
	case port.HostIP.IsValid() && !port.HostIP.IsUnspecified() && !n.has(port.HostIP):
		return fmt.Sprintf("hostIP %s is not an address of this node, so its hostPort %d is unreachable", port.HostIP, port.Port)
	case slices.Contains(n.Reserved, port.Port):
		return fmt.Sprintf("hostPort %d is reserved for the host: while a host process listens on it, traffic does not reach the pod", port.Port)
	}
	return ""
}

// lends reports whether a Service may have an address because it names it, or because its status does. Other nodes keep theirs, pods and cluster IPs
// too.
func (n Node) lends(a netip.Addr) bool {
	return !n.Others[a] && !n.ClusterCIDR.Contains(a) && !n.ServiceCIDR.Contains(a)
}

// Ranges are where the cluster's own addresses of one IP version are.
type Ranges struct{ PodCIDR, ClusterCIDR, ServiceCIDR netip.Prefix }

// versions are the node as each IP version sees it: with the ranges and addresses of that one alone.
func (n Node) versions() []Node {
	var all []Node
	for _, ranges := range []Ranges{{n.PodCIDR, n.ClusterCIDR, n.ServiceCIDR}, n.Second} {
		if !ranges.PodCIDR.IsValid() {
			continue
		}
		version := n
		version.PodCIDR, version.ClusterCIDR, version.ServiceCIDR, version.Second = ranges.PodCIDR, ranges.ClusterCIDR, ranges.ServiceCIDR, Ranges{}
		version.IPs = slices.DeleteFunc(slices.Clone(n.IPs), func(a netip.Addr) bool { return !version.speaks(a) })
		all = append(all, version)
	}
	return all
}

// speaks reports whether an address is of the IP version that the node's ranges are of.
func (n Node) speaks(a netip.Addr) bool { return a.BitLen() == n.PodCIDR.Addr().BitLen() }

// The ports at which the gateway listens, at the node's own addresses in the pod network. They lie below ephemeral ports and node ports.
const (
	FirstGatewayPort = 20000
	LastGatewayPort  = 29999
)

// Gateway is the node's own address in the pod network, of the first IP version.
func (n Node) Gateway() netip.Addr { return n.PodCIDR.Masked().Addr().Next() }

// Gateways are the node's own addresses in the pod network, one for each IP version.
func (n Node) Gateways() []netip.Addr {
	var all []netip.Addr
	for _, version := range n.versions() {
		all = append(all, version.Gateway())
	}
	return all
}

// Stranger is the address that outside traffic has on other nodes: the last one of the range, which no pod gets. It is not the gateway, so that
// policies can tell the world from the nodes.
func (n Node) Stranger() netip.Addr { return last(n.PodCIDR) }

// last is the last address of a range.
func last(p netip.Prefix) netip.Addr {
	bytes := p.Masked().Addr().AsSlice()
	for bit := p.Bits(); bit < 8*len(bytes); bit++ {
		bytes[bit/8] |= 0x80 >> (bit % 8)
	}
	address, _ := netip.AddrFromSlice(bytes)
	return address
}

func (n Node) addressType() discoveryv1.AddressType {
	if n.PodCIDR.Addr().Is6() {
		return discoveryv1.AddressTypeIPv6
	}
	return discoveryv1.AddressTypeIPv4
}

// maxPods is how many addresses a node's range may have: the rules list each.
const maxPods = 1 << 12

func (n Node) check() error {
	if n.Name == "" {
		return fmt.Errorf("the node has no name")
	}
	versions := n.versions()
	if len(versions) == 0 {
		return fmt.Errorf("the node has no pod range")
	}
	for _, v := range versions {
		for what, p := range map[string]netip.Prefix{"cluster range": v.ClusterCIDR, "service range": v.ServiceCIDR} {
			if !p.IsValid() || !v.speaks(p.Addr()) {
				return fmt.Errorf("%s %q is not of the IP version of the pod range %s", what, p, v.PodCIDR)
			}
		}
		if host := v.PodCIDR.Addr().BitLen() - v.PodCIDR.Bits(); 1<<host > maxPods {
			return fmt.Errorf("pod range %s is too large: at most %d addresses per node", v.PodCIDR, maxPods)
		}
	}
	return nil
}
