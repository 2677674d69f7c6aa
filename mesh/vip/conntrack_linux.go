package vip

import (
	"fmt"
	"net"
	"net/netip"

	"github.com/vishvananda/netlink"
)

// To conntrack, a UDP client that keeps sending from one port is one endless connection. Its first packet chose the target, and only deleting the
// entry makes the next packet choose again. TCP connections are kept, unless their pod is lost: see Connection.
//
// Entries of any protocol are stale if they were created while the rules were missing. The kernel decides on NAT only for the first packet:
// nf_nat_setup_info does not change a confirmed entry, so the client's retransmitted SYNs stay untranslated until it gives up. Connections that
// were translated earlier continue, because their entries hold the translation.

// staleFlows is a conntrack filter. It matches a UDP entry if stale accepts its original destination and its reply source. The two are equal if the
// address was not served when the client began. It matches an untranslated entry of another protocol if needsNAT accepts its destination.
type staleFlows struct {
	stale    func(StickyKey) bool
	needsNAT func(FrontKey) bool
}

// MatchConntrackFlow implements netlink's filter.
func (f staleFlows) MatchConntrackFlow(flow *netlink.ConntrackFlow) bool {
	destination, target := addrPort(flow.Forward.DstIP, flow.Forward.DstPort), addrPort(flow.Reverse.SrcIP, flow.Reverse.SrcPort)
	front := FrontKey{Addr: destination.Addr(), Protocol: Protocol(flow.Forward.Protocol), Port: destination.Port()}
	if front.Protocol == UDP {
		return f.matchUDP(destination, target)
	}
	return destination == target && (f.needsNAT(front) || f.needsNAT(front.anyPort()))
}

func (f staleFlows) matchUDP(destination, target netip.AddrPort) bool {
	front := FrontKey{Addr: destination.Addr(), Protocol: UDP, Port: destination.Port()}
	// The entry does not show whether an AnyPort front created it. If it is deleted needlessly, the next packet re-creates it.
	return f.stale(StickyKey{Front: front, Target: target}) ||
		destination.Port() == target.Port() && f.stale(StickyKey{Front: front.anyPort(), Target: netip.AddrPortFrom(target.Addr(), AnyPort)})
}

// deleteOutdatedFlows deletes the UDP entries whose target was just removed, and those that bypass a front that just got its first target. It reads
// conntrack once per batch.
func (k *kernelRuleset) deleteOutdatedFlows(c Changes) error {
	if len(c.Gone)+len(c.Opened) == 0 {
		return nil
	}
	gone, opened, targets := map[StickyKey]struct{}{}, map[FrontKey]struct{}{}, map[StickyKey]struct{}{}
	for _, key := range c.Gone {
		gone[key] = struct{}{}
	}
	for _, front := range c.Opened {
		opened[front] = struct{}{}
	}
	for _, e := range c.Add.Endpoints { // includes all targets of an opened front
		targets[StickyKey{e.Key.Front, e.Target}] = struct{}{}
	}
	outdated := staleFlows{stale: func(key StickyKey) bool {
		_, removed := gone[key]
		_, isOpened := opened[key.Front]
		_, current := targets[key]
		return removed || isOpened && !current
	}}
	return k.udp.deleteIf(outdated.matchUDP)
}

// deleteStaleFlows deletes the entries whose destination is a front, but whose target is not one of that front's. After a restart it is unknown
// what has changed meanwhile. It keeps TCP and SCTP connections to a shared front, because they may belong to a host process.
func (k *kernelRuleset) deleteStaleFlows(s State) error {
	targets := map[StickyKey]struct{}{}
	fronts := map[FrontKey]struct{}{}
	for key, target := range s.Endpoints {
		fronts[key.Front] = struct{}{}
		if key.Front.Protocol == UDP {
			targets[StickyKey{key.Front, target}] = struct{}{}
		}
	}
	if len(fronts) == 0 {
		return nil
	}
	return k.deleteFlows(func(key StickyKey) bool {
		_, isFront := fronts[key.Front]
		_, current := targets[key]
		return isFront && !current
	}, func(front FrontKey) bool {
		_, isFront := fronts[front]
		_, shared := s.Shared[front]
		return isFront && !shared
	})
}

func (k *kernelRuleset) deleteFlows(stale func(StickyKey) bool, needsNAT func(FrontKey) bool) error {
	if _, err := k.links.ConntrackDeleteFilters(netlink.ConntrackTable, netlink.InetFamily(k.family.Table), staleFlows{stale, needsNAT}); err != nil {
		return fmt.Errorf("delete stale conntrack entries: %w", err)
	}
	return nil
}

func addrPort(ip net.IP, port uint16) netip.AddrPort {
	addr, _ := netip.AddrFromSlice(ip) // an invalid address matches no front
	return netip.AddrPortFrom(addr.Unmap(), port)
}
