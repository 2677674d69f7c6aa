package podnet

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"strings"
	"sync"

	"github.com/google/nftables"
	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"

	"shoal/mesh/drift"
	"shoal/mesh/dualstack"
	"shoal/mesh/linkstate"
	"shoal/mesh/nft"
)

const (
	aliasPrefix = "shoal pod " // followed by the pod's UID and IP; a restarted peer adopts links by this alias
	podLink     = "eth0"
	queueLength = 1000 // packets
)

// These constants identify the pod network's links and routes on a host.
const (
	LinkPrefix  = "shl"   // name prefix of the host ends of the pods' veth pairs
	FenceMetric = 1 << 20 // metric of the unreachable routes, so that any real route to the same CIDR wins
)

// kernelLinks works on the network namespace in which hostLinks was called.
type kernelLinks struct {
	links *netlink.Handle
	rules *nftables.Conn

	mu         sync.Mutex
	node       Node
	ruleCounts map[drift.Table]map[string]int // number of rules per chain after the last install
}

func hostLinks() (Links, error) {
	links, err := netlink.NewHandle(unix.NETLINK_ROUTE)
	if err != nil {
		return nil, fmt.Errorf("open rtnetlink: %w", err)
	}
	rules, err := nft.Dial()
	if err != nil {
		links.Close()
		return nil, err
	}
	return &kernelLinks{links: links, rules: rules}, nil
}

// Setup puts the node's address on the loopback interface, enables forwarding and installs the masquerade rules. It must run on a
// thread in the node's network namespace, because /proc/sys/net shows the calling thread's namespace.
func (k *kernelLinks) Setup(_ context.Context, n Node) error {
	k.mu.Lock()
	defer k.mu.Unlock()
	if n.Second.IsValid() {
		if err := keepAcceptingRA(); err != nil {
			return err
		}
	}
	if _, err := k.ensureNode(n); err != nil {
		return err
	}
	if err := k.install(n); err != nil {
		return err
	}
	k.node = n
	return k.removeIncomplete()
}

// ensureNode adds the node's missing sysctls, loopback addresses and unreachable routes, and returns a description of each. It does
// not install the nftables rules.
func (k *kernelLinks) ensureNode(n Node) (gone []string, err error) {
	if n.Second.IsValid() {
		if gone, err = setSysctl("ipv6/conf/all/forwarding", "1"); err != nil {
			return gone, err
		}
	}
	addresses, err := drift.Loopback(k.links, n.gateways()...)
	gone = append(gone, addresses...)
	if err != nil {
		return gone, err
	}
	routes, err := drift.Routes(k.links, fences(n))
	gone = append(gone, routes...)
	if err != nil {
		return gone, fmt.Errorf("fence in the pods' range: %w", err)
	}
	changed, err := setSysctl("ipv4/ip_forward", "1")
	return append(gone, changed...), err
}

// fences returns unreachable routes for the pod and cluster CIDRs. Without them, packets for pods that do not exist would leave
// unencrypted by the default route. The routes to pods and nodes take precedence.
func fences(n Node) []netlink.Route {
	var out []netlink.Route
	for _, p := range []netip.Prefix{n.PodCIDR, n.ClusterCIDR, dualstack.Range(n.Second, n.PodCIDR), n.Second} {
		if !p.IsValid() {
			continue
		}
		p = p.Masked()
		to := &net.IPNet{IP: p.Addr().AsSlice(), Mask: net.CIDRMask(p.Bits(), p.Addr().BitLen())}
		out = append(out, netlink.Route{Dst: to, Type: unix.RTN_UNREACHABLE, Priority: FenceMetric})
	}
	return out
}

func (k *kernelLinks) currentNode() Node {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.node
}

// Attach connects a pod. The alias is set last, because it marks the veth pair as fully configured.
func (k *kernelLinks) Attach(_ context.Context, a Attachment) error {
	link, err := k.connect(HostLink(a.PodUID), a)
	if err != nil {
		return err
	}
	if err := k.links.LinkSetAlias(link, aliasPrefix+a.PodUID+" "+a.IP.String()); err != nil {
		return fmt.Errorf("mark %s: %w", link.Attrs().Name, err)
	}
	return nil
}

// connect creates the veth pair with one end in the pod's namespace already, and returns the host's end.
func (k *kernelLinks) connect(name string, a Attachment) (netlink.Link, error) {
	n := k.currentNode()
	pod, err := netns.GetFromPath(a.NetNS)
	if err != nil {
		return nil, fmt.Errorf("open network namespace %s: %w", a.NetNS, err)
	}
	defer pod.Close()

	attrs := netlink.NewLinkAttrs()
	attrs.Name = name
	attrs.MTU = a.MTU
	attrs.HardwareAddr = hardwareAddr(n.Gateway)
	attrs.TxQLen = queueLength
	attrs.NumTxQueues, attrs.NumRxQueues = 1, 1
	veth := netlink.NewVeth(attrs)
	veth.PeerName = podLink
	veth.PeerNamespace = netlink.NsFd(pod)
	veth.PeerMTU = uint32(a.MTU)
	veth.PeerHardwareAddr = hardwareAddr(a.IP)
	if err := k.links.LinkAdd(veth); err != nil {
		return nil, fmt.Errorf("create veth pair %s: %w", attrs.Name, err)
	}
	if err := configurePod(pod, n, a); err != nil {
		return nil, fmt.Errorf("configure %s in the pod: %w", podLink, err)
	}
	link, err := k.links.LinkByName(attrs.Name)
	if err != nil {
		return nil, err
	}
	if err := k.configureHost(link, n, a); err != nil {
		return nil, fmt.Errorf("configure %s: %w", attrs.Name, err)
	}
	// TCP would retransmit a new pod's first packet only after a second.
	if err := linkstate.WaitUp(k.links, link.Attrs().Name); err != nil {
		return nil, err
	}
	return link, waitUpIn(pod, podLink)
}

func waitUpIn(pod netns.NsHandle, name string) error {
	links, err := netlink.NewHandleAt(pod, unix.NETLINK_ROUTE)
	if err != nil {
		return fmt.Errorf("open rtnetlink in the pod: %w", err)
	}
	defer links.Close()
	return linkstate.WaitUp(links, name)
}

// configureHost configures the host end of a veth pair: its sysctls, and a route and a neighbour entry for each of the pod's addresses.
func (k *kernelLinks) configureHost(link netlink.Link, n Node, a Attachment) error {
	if err := hardenLink(link.Attrs().Name, a.Second.IsValid()); err != nil {
		return err
	}
	if err := k.links.LinkSetUp(link); err != nil {
		return fmt.Errorf("bring up: %w", err)
	}
	gateways := n.gateways()
	for i, ip := range a.addresses() {
		if err := k.links.NeighSet(neighbour(link, ip, a.IP)); err != nil {
			return fmt.Errorf("set neighbour %s: %w", ip, err)
		}
		route := &netlink.Route{
			LinkIndex: link.Attrs().Index, Scope: netlink.SCOPE_LINK, Dst: hostPrefix(ip), Src: gateways[i].AsSlice(),
		}
		if err := k.links.RouteReplace(route); err != nil {
			return fmt.Errorf("add route to %s: %w", ip, err)
		}
	}
	return nil
}

// gateways returns the node's own addresses in the pod network, one per IP family, IPv4 first.
func (n Node) gateways() []netip.Addr {
	if second := dualstack.Of(n.Second, n.Gateway); second.IsValid() {
		return []netip.Addr{n.Gateway, second}
	}
	return []netip.Addr{n.Gateway}
}

func (a Attachment) addresses() []netip.Addr {
	if a.Second.IsValid() {
		return []netip.Addr{a.IP, a.Second}
	}
	return []netip.Addr{a.IP}
}

// configurePod configures the pod end of a veth pair: its addresses, without an on-link subnet, and default routes through the node.
func configurePod(pod netns.NsHandle, n Node, a Attachment) error {
	links, err := netlink.NewHandleAt(pod, unix.NETLINK_ROUTE)
	if err != nil {
		return fmt.Errorf("open rtnetlink there: %w", err)
	}
	defer links.Close()
	lo, err := links.LinkByName("lo")
	if err != nil {
		return fmt.Errorf("find loopback: %w", err)
	}
	if err := links.LinkSetUp(lo); err != nil {
		return fmt.Errorf("bring loopback up: %w", err)
	}
	link, err := links.LinkByName(podLink)
	if err != nil {
		return err
	}
	for _, ip := range a.addresses() {
		if err := links.AddrAdd(link, drift.Address(ip)); err != nil {
			return fmt.Errorf("set address %s: %w", ip, err)
		}
	}
	if err := links.LinkSetUp(link); err != nil {
		return fmt.Errorf("bring up: %w", err)
	}
	for _, gateway := range n.gateways()[:len(a.addresses())] {
		if err := routeThrough(links, link, gateway, n); err != nil {
			return err
		}
	}
	return nil
}

// routeThrough makes gateway the pod's default route of its IP family. The neighbor entry comes last: it marks the family as complete.
func routeThrough(links *netlink.Handle, link netlink.Link, gateway netip.Addr, n Node) error {
	index := link.Attrs().Index
	for _, route := range []*netlink.Route{
		{LinkIndex: index, Scope: netlink.SCOPE_LINK, Dst: hostPrefix(gateway)},
		{LinkIndex: index, Gw: gateway.AsSlice()},
	} {
		if err := links.RouteAdd(route); err != nil && !errors.Is(err, unix.EEXIST) {
			return fmt.Errorf("add route through the gateway %s: %w", gateway, err)
		}
	}
	if err := links.NeighSet(neighbour(link, gateway, n.Gateway)); err != nil {
		return fmt.Errorf("set neighbour %s: %w", gateway, err)
	}
	return nil
}

// neighbour returns a permanent neighbour entry for ip, so that no ARP or NDP is needed and none can be spoofed. The MAC address is
// derived from ipv4, the IPv4 address of the same pod or node.
func neighbour(link netlink.Link, ip, ipv4 netip.Addr) *netlink.Neigh {
	family := unix.AF_INET
	if ip.Is6() {
		family = unix.AF_INET6
	}
	return &netlink.Neigh{
		LinkIndex: link.Attrs().Index, Family: family, State: netlink.NUD_PERMANENT, IP: ip.AsSlice(), HardwareAddr: hardwareAddr(ipv4),
	}
}

// Detach deletes the host end. The kernel deletes the pod end and the routes with it.
func (k *kernelLinks) Detach(_ context.Context, podUID string) error {
	return k.remove(HostLink(podUID))
}

func (k *kernelLinks) remove(name string) error {
	link, err := k.links.LinkByName(name)
	if err == nil {
		err = k.links.LinkDel(link)
	}
	// The kernel also deletes the pair with the pod's namespace, which can happen at any time.
	if notFound := (netlink.LinkNotFoundError{}); errors.As(err, &notFound) || errors.Is(err, unix.ENODEV) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("remove %s: %w", name, err)
	}
	return nil
}

// Existing reads the aliases of the host's ends.
func (k *kernelLinks) Existing(context.Context) ([]Attachment, error) {
	ends, err := k.hostEnds()
	if err != nil {
		return nil, err
	}
	ipv6ByLink, err := k.ipv6Addresses()
	if err != nil {
		return nil, err
	}
	var out []Attachment
	for _, end := range ends {
		if a, ok := parseAlias(end.Attrs().Alias); ok {
			a.Second = ipv6ByLink[end.Attrs().Index]
			if end.Attrs().MTU < dualstack.MinMTU { // the kernel has removed the route that would show whether the pod had an IPv6 address
				a.Second = dualstack.Of(k.currentNode().Second, a.IP)
			}
			out = append(out, a)
		}
	}
	return out, nil
}

// ipv6Addresses returns the pods' IPv6 addresses by link index, from the routes. The aliases omit them.
func (k *kernelLinks) ipv6Addresses() (map[int]netip.Addr, error) {
	all := k.currentNode().Second
	if !all.IsValid() {
		return nil, nil
	}
	routes, err := k.links.RouteList(nil, netlink.FAMILY_V6)
	if err != nil {
		return nil, fmt.Errorf("list routes: %w", err)
	}
	ipv6ByLink := map[int]netip.Addr{}
	for _, r := range routes {
		if r.Dst == nil {
			continue
		}
		address, _ := netip.AddrFromSlice(r.Dst.IP)
		if ones, bits := r.Dst.Mask.Size(); ones == bits && all.Contains(address) {
			ipv6ByLink[r.LinkIndex] = address
		}
	}
	return ipv6ByLink, nil
}

// hostEnds lists the host ends of all pods' veth pairs, including incomplete ones.
func (k *kernelLinks) hostEnds() ([]netlink.Link, error) {
	all, err := k.links.LinkList()
	if err != nil {
		return nil, fmt.Errorf("list interfaces: %w", err)
	}
	var ends []netlink.Link
	for _, link := range all {
		if link.Type() == "veth" && strings.HasPrefix(link.Attrs().Name, LinkPrefix) {
			ends = append(ends, link)
		}
	}
	return ends, nil
}

// removeIncomplete deletes the veth pairs that a previous process created but did not finish configuring.
func (k *kernelLinks) removeIncomplete() error {
	ends, err := k.hostEnds()
	if err != nil {
		return err
	}
	for _, end := range ends {
		if _, complete := parseAlias(end.Attrs().Alias); complete {
			continue
		}
		if err := k.links.LinkDel(end); err != nil && !errors.Is(err, unix.ENODEV) {
			return fmt.Errorf("remove unfinished %s: %w", end.Attrs().Name, err)
		}
	}
	return nil
}

// Teardown removes every veth pair, the unreachable routes, the node's addresses and the nftables tables. Forwarding stays enabled,
// because other software may rely on it by now.
func (k *kernelLinks) Teardown(context.Context) error {
	k.mu.Lock()
	defer k.mu.Unlock()
	ends, err := k.hostEnds()
	if err != nil {
		return err
	}
	errs := []error{removeRules(k.rules)}
	for _, end := range ends {
		// The kernel may have deleted the link with its pod's namespace.
		if err := k.links.LinkDel(end); err != nil && !errors.Is(err, unix.ENODEV) {
			errs = append(errs, fmt.Errorf("remove %s: %w", end.Attrs().Name, err))
		}
	}
	for _, r := range fences(k.node) {
		if err := k.links.RouteDel(&r); err != nil && !errors.Is(err, unix.ESRCH) {
			errs = append(errs, fmt.Errorf("remove fence %s: %w", r.Dst, err))
		}
	}
	lo, err := k.links.LinkByName("lo")
	if err != nil {
		return errors.Join(append(errs, err)...)
	}
	for _, gateway := range k.node.gateways() {
		if err := k.links.AddrDel(lo, drift.Address(gateway)); err != nil && !errors.Is(err, unix.EADDRNOTAVAIL) {
			errs = append(errs, fmt.Errorf("remove address %s: %w", gateway, err))
		}
	}
	return errors.Join(errs...)
}

// HostLink names the host's end of a pod's veth pair.
func HostLink(podUID string) string {
	sum := sha256.Sum256([]byte(podUID))
	return LinkPrefix + hex.EncodeToString(sum[:6]) // 15 bytes, the most an interface name can have
}

func parseAlias(alias string) (Attachment, bool) {
	rest, ours := strings.CutPrefix(alias, aliasPrefix)
	podUID, text, ok := strings.Cut(rest, " ")
	ip, err := netip.ParseAddr(text)
	return Attachment{PodUID: podUID, IP: ip}, ours && ok && err == nil
}

// hardwareAddr derives a locally administered MAC address from an IPv4 address.
func hardwareAddr(ip netip.Addr) net.HardwareAddr {
	four := ip.As4()
	return append(net.HardwareAddr{0x0a, 0x58}, four[:]...)
}

// hostPrefix returns the /32 or /128 prefix of an address.
func hostPrefix(ip netip.Addr) *net.IPNet {
	return &net.IPNet{IP: ip.AsSlice(), Mask: net.CIDRMask(ip.BitLen(), ip.BitLen())}
}
