package vip

import (
	"fmt"
	"net"
	"net/netip"

	"github.com/vishvananda/netlink"
)

// A UDP client that keeps sending from one port is one endless connection to the kernel: its first packet decided the
// target, and only deleting the conntrack entry makes the next packet choose again. TCP connections stay, unless
// their pod is lost: see Connection.
//
// While the rules were gone, it was different for all protocols. The kernel translates a connection by what its rules say of the first packet, and
// never again: once an entry is confirmed, nf_nat_setup_info leaves it as it is, and a client that repeats its SYN gets nowhere until it gives up.
// Connections that were translated before go on, since the translation is in their entries.

// staleFlows matches UDP entries of which stale says so: where they were sent, and who answers. Those two are the same where nothing was
// translated, because the address was not served when the client began. Of other protocols it matches those that were not translated although lost
// says that they should be.
type staleFlows struct {
	stale func(StickyKey) bool
	lost  func(FrontKey) bool
}

// MatchConntrackFlow implements netlink's filter.
func (f staleFlows) MatchConntrackFlow(flow *netlink.ConntrackFlow) bool {
	dialled, target := addrPort(flow.Forward.DstIP, flow.Forward.DstPort), addrPort(flow.Reverse.SrcIP, flow.Reverse.SrcPort)
	front := FrontKey{Addr: dialled.Addr(), Protocol: Protocol(flow.Forward.Protocol), Port: dialled.Port()}
	if front.Protocol == UDP {
		return f.matchUDP(dialled, target)
	}
	return dialled == target && (f.lost(front) || f.lost(front.anyPort()))
}

func (f staleFlows) matchUDP(dialled, target netip.AddrPort) bool {
	front := FrontKey{Addr: dialled.Addr(), Protocol: UDP, Port: dialled.Port()}
	// The entry does not tell whether an AnyPort front made it. One that is deleted needlessly is made again by the next packet.
	return f.stale(StickyKey{Front: front, Target: target}) ||
		dialled.Port() == target.Port() && f.stale(StickyKey{Front: front.anyPort(), Target: netip.AddrPortFrom(target.Addr(), AnyPort)})
}

// forgetOverruled deletes the entries that lead to targets just removed, and those that lead past a front that was just opened. It reads all
// UDP entries, once per batch.
func (k *kernelRuleset) forgetOverruled(c Changes) error {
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
	for _, e := range c.Add.Endpoints { // all that an opened front has
		targets[StickyKey{e.Key.Front, e.Target}] = struct{}{}
	}
	overruled := staleFlows{stale: func(key StickyKey) bool {
		_, left := gone[key]
		_, fresh := opened[key.Front]
		_, current := targets[key]
		return left || fresh && !current
	}}
	return k.udp.forget(overruled.matchUDP)
}

// forgetStale deletes the entries that lead from one of our fronts to what is not its target any more, whenever that
// happened: after a restart it is unknown what changed meanwhile. An address that is the host's own may be a program's there.
func (k *kernelRuleset) forgetStale(s State) error {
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
		_, ours := fronts[key.Front]
		_, current := targets[key]
		return ours && !current
	}, func(front FrontKey) bool {
		_, ours := fronts[front]
		_, shared := s.Shared[front]
		return ours && !shared
	})
}

func (k *kernelRuleset) deleteFlows(stale func(StickyKey) bool, lost func(FrontKey) bool) error {
	if _, err := k.links.ConntrackDeleteFilters(netlink.ConntrackTable, netlink.InetFamily(k.family.Table), staleFlows{stale, lost}); err != nil {
		return fmt.Errorf("delete stale conntrack entries: %w", err)
	}
	return nil
}

func addrPort(ip net.IP, port uint16) netip.AddrPort {
	addr, _ := netip.AddrFromSlice(ip) // no address: equals no front
	return netip.AddrPortFrom(addr.Unmap(), port)
}
