// Package dualstack derives the IPv6 addresses of pods and nodes in a dual-stack cluster: an address has the same offset in the IPv6 CIDR as in the
// IPv4 CIDR. So one allocation record serves both families, and a rule that knows one address knows both. The package is pure.
package dualstack

import (
	"fmt"
	"net/netip"
)

// MinMTU is the smallest MTU of IPv6 (RFC 8200). Below it, Linux removes an interface's IPv6 addresses, routes, neighbors and sysctls.
const MinMTU = 1280

// fixed are the bits of an IPv6 address before the number.
const fixed = 96

// Check refuses ranges that have no room for every IPv4 address.
func Check(second netip.Prefix) error {
	if !second.IsValid() || !second.Addr().Is6() || second.Addr().Is4In6() || second.Bits() > fixed {
		return fmt.Errorf("%s is not an IPv6 CIDR of /%d or larger", second, fixed)
	}
	return nil
}

// Of returns the address in the second CIDR that belongs to ip. The result is invalid without a second CIDR.
func Of(second netip.Prefix, ip netip.Addr) netip.Addr {
	if !second.IsValid() || !ip.Is4() {
		return netip.Addr{}
	}
	both, number := second.Masked().Addr().As16(), ip.As4()
	copy(both[fixed/8:], number[:])
	return netip.AddrFrom16(both)
}

// Number is the IPv4 address that a second one ends with; invalid for other addresses.
func Number(second netip.Addr) netip.Addr {
	if !second.Is6() {
		return netip.Addr{}
	}
	both := second.As16()
	return netip.AddrFrom4([4]byte(both[fixed/8:]))
}

// Range is where the second addresses of a range of IPv4 are; invalid where there is no second range.
func Range(second, of netip.Prefix) netip.Prefix {
	if !second.IsValid() || !of.IsValid() {
		return netip.Prefix{}
	}
	return netip.PrefixFrom(Of(second, of.Masked().Addr()), fixed+of.Bits())
}
