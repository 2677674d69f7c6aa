// Package cidrs compares a cluster's pod and Service CIDRs with the networks that its hosts use. A node routes both CIDRs into the cluster,
// so it loses every other destination inside them. The package is pure.
package cidrs

import (
	"encoding/binary"
	"net/netip"
)

// Use is an address or a network that a host needs.
type Use struct {
	Prefix netip.Prefix `json:"prefix"`
	// What completes "its …", as in "route to 10.40.7.0/24 on eth0".
	What string `json:"what"`
}

// Address is the use of one address, such as a "DNS server".
func Address(role string, address netip.Addr) Use {
	address = address.Unmap()
	return Use{Prefix: netip.PrefixFrom(address, address.BitLen()), What: role + " " + address.String()}
}

// summaryBits is the longest prefix that says nothing about the addresses in use: a default route, a VPN's 0.0.0.0/1, a cloud's 10.0.0.0/8.
const summaryBits = 8

// Collision returns the first use that collides with a CIDR. An invalid CIDR collides with nothing. Nor does an IPv6 network that is
// wider than the CIDR: it is the site's prefix, from which the CIDR was taken.
func Collision(cidr netip.Prefix, uses []Use) (Use, bool) {
	for _, use := range uses {
		summary := use.Prefix.Bits() <= summaryBits || cidr.Addr().Is6() && use.Prefix.Bits() < cidr.Bits()
		if !summary && use.Prefix.Overlaps(cidr) {
			return use, true
		}
	}
	return Use{}, false
}

// smallestBits leaves a pod CIDR room for 256 nodes.
const smallestBits = 16

// Free returns the preferred CIDR, a part of 10.0.0.0/8, unless it collides. Otherwise it returns the next free one of that size, or else a
// smaller one. The result does not overlap other. Docker takes its networks from the remaining private CIDRs, so those are not candidates.
func Free(preferred, other netip.Prefix, uses []Use) (netip.Prefix, bool) {
	const hostMask = 1<<24 - 1
	if !preferred.Addr().Is4() {
		return preferred, false
	}
	start := binary.BigEndian.Uint32(preferred.Masked().Addr().AsSlice())
	for bits := preferred.Bits(); bits <= max(smallestBits, preferred.Bits()); bits++ {
		for offset := uint64(0); offset <= hostMask; offset += 1 << (32 - bits) {
			var address [4]byte
			binary.BigEndian.PutUint32(address[:], 10<<24|(start+uint32(offset))&hostMask)
			candidate := netip.PrefixFrom(netip.AddrFrom4(address), bits)
			if _, collides := Collision(candidate, uses); !collides && !candidate.Overlaps(other) {
				return candidate, true
			}
		}
	}
	return preferred, false
}

// Choose returns the CIDRs of a new cluster: those that are given, and free ones in place of the defaults. If nothing is free, a default stays.
func Choose(pods, services netip.Prefix, podsGiven, servicesGiven bool, uses []Use) (chosenPods, chosenServices netip.Prefix) {
	if !podsGiven {
		pods, _ = Free(pods, services, uses)
	}
	if !servicesGiven {
		services, _ = Free(services, pods, uses)
	}
	return pods, services
}
