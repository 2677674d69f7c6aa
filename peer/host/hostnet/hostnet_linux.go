// Package hostnet lists the addresses and networks that this host uses apart from Shoal.
package hostnet

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"slices"
	"strings"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"shoal/internal/cidrs"
	"shoal/mesh/podnet"
)

// resolverFiles includes the file with the servers behind systemd-resolved's stub.
var resolverFiles = []string{"/etc/resolv.conf", "/run/systemd/resolve/resolv.conf"}

// snapshot is the host's network configuration.
type snapshot struct {
	links      map[int]string // names by index
	addresses  []netlink.Addr
	routes     []netlink.Route
	resolvConf string
}

// Uses returns the host's addresses, its routes in all tables, and its DNS servers.
func Uses() ([]cidrs.Use, error) {
	links, linksErr := net.Interfaces()
	addresses, addressesErr := netlink.AddrList(nil, netlink.FAMILY_ALL)
	routes, routesErr := netlink.RouteListFiltered(netlink.FAMILY_ALL, &netlink.Route{Table: unix.RT_TABLE_UNSPEC}, netlink.RT_FILTER_TABLE)
	for _, err := range []error{linksErr, addressesErr, routesErr} {
		if err != nil && !errors.Is(err, netlink.ErrDumpInterrupted) { // containers come and go meanwhile
			return nil, fmt.Errorf("read this host's addresses and routes: %w", err)
		}
	}
	s := snapshot{links: map[int]string{}, addresses: addresses, routes: routes}
	for _, link := range links {
		s.links[link.Index] = link.Name
	}
	for _, path := range resolverFiles {
		text, _ := os.ReadFile(path) // a host needs neither file
		s.resolvConf += string(text) + "\n"
	}
	return s.uses(), nil
}

// uses leaves out what a peer creates, also one that no longer runs: the shl interfaces, the node's address and the Services' route on the
// loopback interface, and the unreachable routes. PURE.
func (s snapshot) uses() []cidrs.Use {
	var addresses, routes, resolvers []cidrs.Use
	for _, address := range s.addresses {
		link := s.links[address.LinkIndex]
		ip, valid := netip.AddrFromSlice(address.IP)
		if valid && !ip.IsLinkLocalUnicast() && link != "" && link != "lo" && !strings.HasPrefix(link, podnet.LinkPrefix) {
			use := cidrs.Address("address", ip)
			use.What += " on " + link
			addresses = append(addresses, use)
		}
	}
	for _, route := range s.routes {
		link, known := s.links[route.LinkIndex]
		six := route.Family == netlink.FAMILY_V6 // the kernel adds a route for each IPv6 address of the loopback interface
		own := strings.HasPrefix(link, podnet.LinkPrefix) || link == "lo" && (six || route.Src != nil || route.Priority >= podnet.FenceMetric)
		if own || route.Type != unix.RTN_UNICAST || !known && route.LinkIndex != 0 { // a new interface may be a pod's
			continue
		}
		to := netip.PrefixFrom(netip.IPv4Unspecified(), 0)
		if six {
			to = netip.PrefixFrom(netip.IPv6Unspecified(), 0)
		}
		if route.Dst != nil {
			to, _ = netip.ParsePrefix(route.Dst.String()) // that of an MPLS route is invalid
		}
		if !to.IsValid() || to.Addr().IsLinkLocalUnicast() {
			continue
		}
		use := cidrs.Use{Prefix: to, What: "route to " + to.String()}
		if link != "" { // a multipath route has none
			use.What += " on " + link
		}
		routes = append(routes, use)
	}
	for line := range strings.Lines(s.resolvConf) {
		fields := strings.Fields(line)
		if len(fields) < 2 || fields[0] != "nameserver" {
			continue
		}
		// A server that the host reaches only through the cluster, or not at all, cannot be lost.
		server, err := netip.ParseAddr(fields[1])
		if err == nil && slices.ContainsFunc(routes, func(route cidrs.Use) bool { return route.Prefix.Contains(server) }) {
			resolvers = append(resolvers, cidrs.Address("DNS server", server))
		}
	}
	return slices.Concat(addresses, routes, resolvers)
}
