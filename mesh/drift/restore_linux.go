package drift

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// ipv6Metric is the kernel's default metric for an IPv6 route.
const ipv6Metric = 1024

// Routes restores the routes that are missing or differ, and describes them.
func Routes(links *netlink.Handle, want []netlink.Route) (missing []string, err error) {
	have, err := links.RouteList(nil, netlink.FAMILY_ALL)
	if err != nil {
		return nil, fmt.Errorf("list routes: %w", err)
	}
	type key struct {
		to     netip.Prefix
		metric int
	}
	keyOf := func(r netlink.Route) key {
		address, _ := netip.AddrFromSlice(r.Dst.IP)
		bits, _ := r.Dst.Mask.Size()
		k := key{netip.PrefixFrom(address.Unmap(), bits), r.Priority}
		if address.Is6() && k.metric == 0 {
			k.metric = ipv6Metric
		}
		return k
	}
	current := make(map[key]netlink.Route, len(have))
	for _, r := range have {
		if r.Dst != nil {
			current[keyOf(r)] = r
		}
	}
	var failed []error
	for _, r := range want {
		actual, exists := current[keyOf(r)]
		if exists && (r.LinkIndex == 0 || actual.LinkIndex == r.LinkIndex) && actual.Src.Equal(r.Src) && (r.Type == 0 || r.Type == actual.Type) {
			continue
		}
		missing = append(missing, "route to "+r.Dst.String())
		if err := links.RouteReplace(&r); err != nil {
			failed = append(failed, fmt.Errorf("add route to %s: %w", r.Dst, err))
		}
	}
	return missing, errors.Join(failed...)
}

// Loopback ensures that lo is up and has these addresses, each as a /32 or /128. It describes what was missing.
func Loopback(links *netlink.Handle, want ...netip.Addr) (missing []string, err error) {
	lo, err := links.LinkByName("lo")
	if err != nil {
		return nil, fmt.Errorf("find loopback: %w", err)
	}
	if lo.Attrs().RawFlags&unix.IFF_UP == 0 {
		missing = append(missing, "interface lo")
		if err := links.LinkSetUp(lo); err != nil {
			return missing, fmt.Errorf("bring loopback up: %w", err)
		}
	}
	have, err := links.AddrList(lo, netlink.FAMILY_ALL)
	if err != nil {
		return missing, fmt.Errorf("list addresses of loopback: %w", err)
	}
	var failed []error
	for _, address := range want {
		if slices.ContainsFunc(have, func(a netlink.Addr) bool { return a.IP.Equal(address.AsSlice()) }) {
			continue
		}
		missing = append(missing, "address "+address.String())
		if err := links.AddrReplace(lo, Address(address)); err != nil {
			failed = append(failed, fmt.Errorf("set address %s: %w", address, err))
		}
	}
	return missing, errors.Join(failed...)
}

// Address returns ip as a /32 or /128. It skips duplicate address detection, which takes a second, because no other host can have the address.
func Address(ip netip.Addr) *netlink.Addr {
	address := &netlink.Addr{IPNet: &net.IPNet{IP: ip.AsSlice(), Mask: net.CIDRMask(ip.BitLen(), ip.BitLen())}}
	if ip.Is6() {
		address.Flags = unix.IFA_F_NODAD
	}
	return address
}
