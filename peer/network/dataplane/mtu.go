package dataplane

import (
	"context"
	"log/slog"
	"net/netip"
	"time"

	"shoal/mesh/membership"
	"shoal/mesh/podnet"
	"shoal/mesh/tunnel"
)

// Packets keeps the MTU of the tunnel and the pods at the largest value that the links of all hosts allow.
type Packets struct {
	// Address is where other hosts reach this one.
	Address netip.Addr
	// DualStack says that pods have IPv6 addresses.
	DualStack bool
	Members   Members
	// Say gossips the MTU of this host's link.
	Say func(mtu int) error
	// Lost is called at every check while no interface has Address.
	Lost   func()
	Tunnel *tunnel.Tunnel
	Pods   *podnet.Network
	Log    *slog.Logger

	mtu     int       // of the tunnel and the pods; 0 if unknown
	lowered time.Time // when mtu last fell
}

const (
	// linkCheckInterval is how often the MTU of the host's link is read.
	linkCheckInterval = 10 * time.Second
	// holdDown is how long the MTU does not rise after it has fallen, so that a flapping link does not keep changing every pod of the cluster.
	holdDown = time.Minute
	// minPeerLink is the smallest link MTU that another peer can impose on this host. Guests have a higher limit, roster.MinGuestMTU.
	minPeerLink = 1280
)

// Run follows the links until ctx ends.
func (p *Packets) Run(ctx context.Context) error {
	ticker := time.NewTicker(linkCheckInterval)
	defer ticker.Stop()
	members := p.Members.Subscribe(ctx)
	link := LinkMTU(p.Address)
	published := link
	for {
		if link == 0 {
			p.Lost()
		}
		if link != published {
			if err := p.Say(link); err != nil {
				p.Log.Warn("could not publish this host's MTU, trying again", "error", err)
			} else {
				published = link
			}
		}
		p.apply(ctx, MTU(p.Address, p.DualStack, link, p.Members.Members()), time.Now())
		for due := false; !due; {
			select {
			case <-ctx.Done():
				return nil
			case <-ticker.C:
				link = LinkMTU(p.Address)
				due = true
			case event, open := <-members:
				if !open {
					return nil
				}
				// There may be many guests, so a change of one that could only raise the MTU waits for the next check.
				due = !event.Member.Guest || tunnel.MTU(p.Address, p.DualStack, int(event.Member.Tags.MTU)) < p.mtu
			}
		}
	}
}

// apply gives the tunnel and the pods a lower MTU at once, and a higher one after holdDown.
func (p *Packets) apply(ctx context.Context, mtu int, now time.Time) {
	if mtu == p.mtu || mtu > p.mtu && now.Sub(p.lowered) < holdDown {
		return
	}
	if err := p.Tunnel.SetMTU(mtu); err != nil {
		p.Log.Warn("could not apply the pod network's MTU", "error", err)
		return
	}
	p.Pods.SetMTU(ctx, mtu)
	if p.mtu != 0 {
		p.Log.Info("the pod network's MTU changed", "mtu", mtu, "before", p.mtu)
	}
	if mtu < p.mtu {
		p.lowered = now
	}
	p.mtu = mtu
}

// MTU returns the tunnel's MTU, which follows the smallest link, since every host must accept the packets of all others. Witnesses
// and former members are ignored. PURE.
func MTU(outer netip.Addr, dualStack bool, link int, members []membership.Member) int {
	links := []int{link}
	for _, m := range members {
		if !m.Belongs() || m.Tags.Witness {
			continue
		}
		other := int(m.Tags.MTU)
		if other != 0 { // 0 is unknown
			other = max(other, minPeerLink)
		}
		links = append(links, other)
	}
	return tunnel.MTU(outer, dualStack, links...)
}
