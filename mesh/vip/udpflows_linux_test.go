package vip

import (
	"net/netip"
	"slices"
	"testing"

	"github.com/vishvananda/netlink"
)

// trackFlows replaces the conntrack table by entries from many clients to port 80 of front. target responds from port 8080.
func trackFlows(t testing.TB, k *kernelRuleset, front, target netip.Addr, counts map[Protocol]int) {
	t.Helper()
	family := netlink.InetFamily(k.family.Table)
	flush := func() {
		all := flowFilter(func(*netlink.ConntrackFlow) bool { return true })
		if _, err := k.links.ConntrackDeleteFilters(netlink.ConntrackTable, family, all); err != nil {
			t.Fatal(err)
		}
	}
	flush()
	t.Cleanup(flush)
	client := target.Next().AsSlice()
	for protocol, count := range counts {
		for n := range uint16(count) {
			err := k.links.ConntrackCreate(netlink.ConntrackTable, family, &netlink.ConntrackFlow{
				FamilyType: uint8(family), TimeOut: 600,
				Forward: netlink.IPTuple{Protocol: uint8(protocol), SrcIP: client, SrcPort: 1024 + n, DstIP: front.AsSlice(), DstPort: 80},
				Reverse: netlink.IPTuple{Protocol: uint8(protocol), SrcIP: target.AsSlice(), SrcPort: 8080, DstIP: client, DstPort: 1024 + n},
			})
			if err != nil {
				t.Fatal(err)
			}
		}
	}
}

func removedTarget(front, target netip.Addr) Changes {
	return Changes{Gone: []StickyKey{{Front: FrontKey{Addr: front, Protocol: UDP, Port: 80}, Target: netip.AddrPortFrom(target, 8080)}}}
}

func TestRemovedTargetReadsNoTCPEntries(t *testing.T) {
	for _, addresses := range [][2]string{{"10.96.0.10", "10.32.0.5"}, {"fd00:96::10", "fd00:32::5"}} {
		front, target := netip.MustParseAddr(addresses[0]), netip.MustParseAddr(addresses[1])
		ruleset, err := hostRuleset(front)
		if err != nil {
			t.Fatal(err)
		}
		k := ruleset.(*kernelRuleset)
		trackFlows(t, k, front, target, map[Protocol]int{TCP: 200, UDP: 3})
		for _, step := range []struct {
			removed netip.Addr
			udp     int
		}{{target.Prev(), 3}, {target, 0}} {
			if err := k.deleteOutdatedFlows(removedTarget(front, step.removed)); err != nil {
				t.Fatal(err)
			}
			// Sockets of earlier tests may still send, and so add a few entries.
			if read, err := k.udp.dump(); len(read) < step.udp || len(read) >= 200 || err != nil {
				t.Errorf("without %s, the dump has %d entries, want the %d of UDP: %v", step.removed, len(read), step.udp, err)
			}
			all, err := k.links.ConntrackTableList(netlink.ConntrackTable, netlink.InetFamily(k.family.Table))
			all = slices.DeleteFunc(all, func(f *netlink.ConntrackFlow) bool { return f.Forward.SrcPort >= 1024+200 || f.Forward.DstPort != 80 })
			if len(all) != 200+step.udp || err != nil {
				t.Errorf("without %s, the table has %d entries: %v", step.removed, len(all), err)
			}
		}
	}
}

// BenchmarkRemoveTargetOfBusyService compares the filtered dump with a walk of the whole table.
func BenchmarkRemoveTargetOfBusyService(b *testing.B) {
	front, target := netip.MustParseAddr("10.96.0.10"), netip.MustParseAddr("10.32.0.5")
	k := newKernelRuleset(b).(*kernelRuleset)
	trackFlows(b, k, front, target, map[Protocol]int{TCP: 50_000})
	for name, remove := range map[string]func() error{
		"filtered": func() error { return k.deleteOutdatedFlows(removedTarget(front, target)) },
		"whole": func() error {
			return k.deleteFlows(func(StickyKey) bool { return false }, func(FrontKey) bool { return false })
		},
	} {
		b.Run(name, func(b *testing.B) {
			b.ReportAllocs()
			for b.Loop() {
				if err := remove(); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}
