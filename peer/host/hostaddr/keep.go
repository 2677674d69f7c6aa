package hostaddr

import (
	"net"
	"net/netip"
	"slices"
)

// Choice is an advertised address that the host has chosen itself, and the interface that had it.
type Choice struct {
	Address   netip.Addr `json:"address,omitzero"`
	Interface string     `json:"interface,omitempty"`
}

// local is an address of this host that other hosts might reach.
type local struct {
	Choice
	// pointToPoint is set for the interfaces of VPNs, among others.
	pointToPoint bool
}

// locals are the addresses on interfaces with a carrier, except the cluster's own.
func locals(pods, services netip.Prefix) (all []local) {
	interfaces, _ := net.Interfaces() // without them, the default route decides
	for _, link := range interfaces {
		if link.Flags&net.FlagRunning == 0 {
			continue
		}
		addresses, _ := link.Addrs() // a pod's interface may have gone
		for _, address := range addresses {
			if ip := outside([]net.Addr{address}, pods, services); ip.IsValid() {
				all = append(all, local{Choice{ip, link.Name}, link.Flags&net.FlagPointToPoint != 0})
			}
		}
	}
	return all
}

// Keep is Default for a host that has advertised an address before. Routes come and go, as those of a VPN do, so the host keeps that address as
// long as it has it, and else prefers the same interface. next is the choice for the next start.
func Keep(last Choice, pods, services netip.Prefix) (address netip.Addr, next Choice, err error) {
	fallback, err := Default(pods, services)
	if err != nil {
		return netip.Addr{}, last, err
	}
	routed := fallback == sourceTo(elsewhere) || fallback == sourceTo(elsewhereSix)
	address, next = keep(last, locals(pods, services), fallback, routed)
	return address, next, nil
}

// keep is pure. routed says that fallback is the source of a default route.
//
// Until DHCP responds, a host may have only the address of a VPN, of a container bridge, or of the other IP family. It uses that, but keeps
// its choice.
func keep(last Choice, all []local, fallback netip.Addr, routed bool) (netip.Addr, Choice) {
	fresh := !last.Address.IsValid()
	succeeds := func(l local) bool { return routed && (fresh || l.Address.BitLen() == last.Address.BitLen()) }
	for _, matches := range []func(local) bool{
		func(l local) bool { return l.Address == last.Address },
		func(l local) bool { return succeeds(l) && l.Interface == last.Interface && l.Address == fallback },
		func(l local) bool { return succeeds(l) && l.Interface == last.Interface },
		func(l local) bool { return succeeds(l) && l.Address == fallback && (fresh || !l.pointToPoint) },
	} {
		if at := slices.IndexFunc(all, matches); at >= 0 {
			return all[at].Address, all[at].Choice
		}
	}
	return fallback, last
}
