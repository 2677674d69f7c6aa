package podnet

import (
	"context"
	"errors"
	"net/netip"
	"slices"
	"testing"

	"github.com/vishvananda/netlink"

	"shoal/mesh/drift"
	"shoal/mesh/nstest"
)

func must(t *testing.T, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

// dualStackPod is the only pod of a dual-stack node.
type dualStackPod struct {
	*nstest.Namespace
	network   *Network
	addresses []netip.Addr
	host, end netlink.Link
}

func openDualStack(t *testing.T) *Network {
	config := testConfig()
	config.Second = second
	n, err := Open(t.Context(), config)
	must(t, err)
	t.Cleanup(func() { must(t, n.Close(context.Background())) })
	return n
}

func startDualStackPod(t *testing.T) *dualStackPod {
	p := &dualStackPod{network: openDualStack(t)}
	p.Namespace, _ = attach(t, p.network, "pod")
	p.addresses = p.network.Addresses("pod")
	nstest.Serve(p.Listen("tcp6", ":80"), p.ListenPacket("udp6", ":80"), "pod")
	var err error
	p.host, err = netlink.LinkByName(HostLink("pod"))
	must(t, err)
	p.end, err = p.Links().LinkByName(podLink)
	must(t, err)
	return p
}

// resize changes the MTU of both ends, as another process would.
func (p *dualStackPod) resize(t *testing.T, mtu int) {
	must(t, p.Links().LinkSetMTU(p.end, mtu), netlink.LinkSetMTU(p.host, mtu))
}

func (p *dualStackPod) hasIPv6(t *testing.T) {
	t.Helper()
	if have := p.network.Addresses("pod"); !slices.Equal(have, p.addresses) {
		t.Errorf("the pod has %v, want %v", have, p.addresses)
	}
	if _, _, err := nstest.Ask(nil, "tcp6", netip.AddrPortFrom(p.addresses[1], 80).String(), dialTimeout); err != nil {
		t.Error(err)
	}
	if routes, err := p.Links().RouteGet(netip.MustParseAddr("fd32::77").AsSlice()); err != nil || routes[0].Gw == nil {
		t.Errorf("the pod's default route: %v, %v", routes, err)
	}
	if lost := p.network.LostIPv6(); len(lost) > 0 {
		t.Errorf("reported: %v", lost)
	}
	hasNoIPv6Address(t, p.host)
}

func hasNoIPv6Address(t *testing.T, link netlink.Link) {
	t.Helper()
	if addresses, err := netlink.AddrList(link, netlink.FAMILY_V6); err != nil || len(addresses) > 0 {
		t.Errorf("the host's end has %v, %v", addresses, err)
	}
}

func TestLostIPv6AddressIsRestored(t *testing.T) {
	restart := func(t *testing.T, p *dualStackPod) {
		p.network = openDualStack(t)
		_, err := p.network.Restore(t.Context(), drift.Change{All: true}) // may come before the pod is adopted
		must(t, err)
		p.network.Adopt(t.Context(), "pod", p.Path())
	}
	for name, script := range map[string]func(*testing.T, *dualStackPod){
		"the MTU was lowered while the peer was down": func(t *testing.T, p *dualStackPod) {
			p.resize(t, 1220)
			restart(t, p)
		},
		"the MTU was lowered and raised while the peer was down": func(t *testing.T, p *dualStackPod) {
			p.resize(t, 1220)
			p.resize(t, DefaultMTU)
			must(t, p.network.links.(*kernelLinks).configureHost(p.host, p.network.Node(), p.network.pods["pod"]))
			restart(t, p)
		},
		"a plugin lowered the pod's end": func(t *testing.T, p *dualStackPod) {
			must(t, p.Links().LinkSetMTU(p.end, 1220))
			restart(t, p)
		},
		"another process lowers the MTU": func(t *testing.T, p *dualStackPod) {
			p.resize(t, 1220)
			if gone, err := p.network.Restore(t.Context(), drift.Change{Network: true}); err != nil || len(gone) != 1 {
				t.Errorf("restored %q, %v", gone, err)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			p := startDualStackPod(t)
			script(t, p)
			p.hasIPv6(t)
		})
	}
}

func TestLostIPv6AddressIsReportedUntilRestored(t *testing.T) {
	p := startDualStackPod(t)
	p.resize(t, 1220)
	must(t, p.Links().LinkSetDown(p.end), p.Links().LinkSetName(p.end, "renamed"))
	p.network = openDualStack(t)
	p.network.Adopt(t.Context(), "pod", p.Path())
	if lost := p.network.LostIPv6(); !errors.Is(lost[p.addresses[0]], ErrIPv6Lost) {
		t.Errorf("reported: %v", lost)
	}
	must(t, p.Links().LinkSetName(p.end, podLink), p.Links().LinkSetUp(p.end))
	_, err := p.network.Restore(t.Context(), drift.Change{Network: true})
	must(t, err)
	p.hasIPv6(t)
}

func TestAdoptKeepsWhatThePodConfigured(t *testing.T) {
	p := startDualStackPod(t)
	must(t, p.Links().LinkSetMTU(p.end, 1300), p.Links().AddrDel(p.end, drift.Address(p.addresses[1])))
	openDualStack(t).Adopt(t.Context(), "pod", p.Path())
	end, err := p.Links().LinkByName(podLink)
	must(t, err)
	addresses, err := p.Links().AddrList(end, netlink.FAMILY_V6)
	must(t, err)
	if end.Attrs().MTU != 1300 || slices.ContainsFunc(addresses, func(a netlink.Addr) bool { return a.IP.IsGlobalUnicast() }) {
		t.Errorf("the pod has MTU %d and %v", end.Attrs().MTU, addresses)
	}
}

// Network policies do not cover link-local addresses, and the kernel forgets disable_ipv6 below an MTU of 1280.
func TestRaisedMTUGivesNoLinkLocalAddress(t *testing.T) {
	n := openNetwork(t)
	attach(t, n, "pod")
	n.SetMTU(t.Context(), 1220)
	n.SetMTU(t.Context(), 1440)
	link, err := netlink.LinkByName(HostLink("pod"))
	must(t, err)
	hasNoIPv6Address(t, link)
}
