package podnet

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"

	"shoal/mesh/drift"
	"shoal/mesh/dualstack"
)

// SetMTU implements Links.
func (k *kernelLinks) SetMTU(_ context.Context, a Attachment) (restored bool, err error) {
	link, err := k.links.LinkByName(HostLink(a.PodUID))
	if err != nil {
		return false, err
	}
	wasBelowMinimum := link.Attrs().MTU < dualstack.MinMTU
	restored, err = k.resize(link, a)
	switch {
	case err != nil:
	case wasBelowMinimum || restored:
		err = k.restoreHost(link, a)
	default: // the peer may have died after it raised the MTU, and before it restored the sysctls
		err = hardenLink(link.Attrs().Name, a.Second.IsValid())
	}
	if err != nil && a.Second.IsValid() && (wasBelowMinimum || restored) {
		return false, fmt.Errorf("%w: %w", ErrIPv6Lost, err)
	}
	return restored, err
}

// resize sets the MTU of both ends, one right after the other, because each drops packets that exceed its own MTU. If the host end
// has the right MTU, the pod end keeps an MTU that a CNI plugin has set, unless that MTU is too small for IPv6. lostIPv6 reports that
// the pod had lost its IPv6 address, even if restoring the address failed.
func (k *kernelLinks) resize(link netlink.Link, a Attachment) (lostIPv6 bool, err error) {
	pod, err := netns.GetFromPath(a.NetNS)
	if err != nil {
		return false, fmt.Errorf("open network namespace %s: %w", a.NetNS, err)
	}
	defer pod.Close()
	inside, err := netlink.NewHandleAt(pod, unix.NETLINK_ROUTE)
	if err != nil {
		return false, fmt.Errorf("open rtnetlink in the pod: %w", err)
	}
	defer inside.Close()
	end, err := inside.LinkByName(podLink)
	if err != nil {
		return false, err
	}
	if end.Attrs().ParentIndex != link.Attrs().Index {
		return false, fmt.Errorf("%s in %s is not the other end of %s", podLink, a.NetNS, link.Attrs().Name)
	}
	if link.Attrs().MTU != a.MTU || a.Second.IsValid() && end.Attrs().MTU < dualstack.MinMTU {
		if err := inside.LinkSetMTU(end, a.MTU); err != nil {
			return false, fmt.Errorf("set MTU %d in the pod: %w", a.MTU, err)
		}
		if err := k.links.LinkSetMTU(link, a.MTU); err != nil {
			return false, fmt.Errorf("set MTU %d: %w", a.MTU, err)
		}
	}
	if !a.Second.IsValid() {
		return false, nil
	}
	return restoreIPv6(inside, end, k.currentNode(), a)
}

// restoreIPv6 configures IPv6 in a pod again if the kernel has reset it. The sign is the missing neighbor entry of the gateway: a pod that deletes
// its address or routes on purpose, as VPN clients do, keeps that entry. A pod that has disabled IPv6 or moved its IPv4 address is left alone too.
func restoreIPv6(inside *netlink.Handle, end netlink.Link, n Node, a Attachment) (lost bool, err error) {
	gateway := dualstack.Of(n.Second, n.Gateway)
	neighbors, err := inside.NeighList(end.Attrs().Index, netlink.FAMILY_V6)
	if err != nil || slices.ContainsFunc(neighbors, func(entry netlink.Neigh) bool {
		return entry.State == netlink.NUD_PERMANENT && entry.IP.Equal(gateway.AsSlice())
	}) {
		return false, err
	}
	addresses, err := inside.AddrList(end, netlink.FAMILY_V4)
	if err != nil || !slices.ContainsFunc(addresses, func(address netlink.Addr) bool { return address.IP.Equal(a.IP.AsSlice()) }) {
		return false, err
	}
	switch err := inside.AddrReplace(end, drift.Address(a.Second)); {
	case errors.Is(err, unix.EACCES): // disable_ipv6
		return false, nil
	case err != nil:
		return true, fmt.Errorf("set address %s: %w", a.Second, err)
	}
	return true, routeThrough(inside, end, gateway, n)
}

// restoreHost configures the host's end of a running pod again. When the MTU returns to 1280 or more, the kernel enables IPv6 with its default
// sysctls and adds a link-local address, through which the pod could bypass network policies.
func (k *kernelLinks) restoreHost(link netlink.Link, a Attachment) error {
	if err := k.configureHost(link, k.currentNode(), a); err != nil || !a.Second.IsValid() {
		return err
	}
	addresses, err := k.links.AddrList(link, netlink.FAMILY_V6)
	if err != nil {
		return fmt.Errorf("list addresses: %w", err)
	}
	for _, address := range addresses {
		if !address.IP.IsLinkLocalUnicast() {
			continue
		}
		if err := k.links.AddrDel(link, &address); err != nil {
			return fmt.Errorf("remove address %s: %w", address.IP, err)
		}
	}
	return nil
}
