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

// Packets keeps packets between pods as large as the links between the hosts take them.
type Packets struct {
	// Address is where other hosts reach this one.
	Address netip.Addr
	Members Members
	// Say tells the others how large packets this host's link takes.
	Say func(mtu int) error
	// Lost is told, with every look, that no link has Address any more.
	Lost   func()
	Tunnel *tunnel.Tunnel
	Pods   *podnet.Network
	Log    *slog.Logger

	mtu int // what tunnel and pods have; 0 is not sure
}

// lookEvery is how often the host's link is looked at.
const lookEvery = 10 * time.Second

// Run follows the links until ctx ends.
func (p *Packets) Run(ctx context.Context) error {
	look := time.NewTicker(lookEvery)
	defer look.Stop()
	members, link := p.Members.Subscribe(ctx), LinkMTU(p.Address)
	for now := link; ; {
		if now == 0 {
			p.Lost()
		}
		if now != link {
			if err := p.Say(now); err != nil {
				p.Log.Warn("could not publish this host's MTU, trying again", "error", err)
			} else {
				link = now
			}
		}
		if mtu := MTU(p.Address, link, p.Members.Members()); mtu != p.mtu {
			if err := p.Tunnel.SetMTU(mtu); err != nil {
				p.Log.Warn("could not apply the pod network's MTU", "error", err)
			} else {
				p.Pods.SetMTU(ctx, mtu)
				if p.mtu != 0 {
					p.Log.Info("the pod network's MTU changed", "mtu", mtu, "before", p.mtu)
				}
				p.mtu = mtu
			}
		}
		for due := false; !due; {
			select {
			case <-ctx.Done():
				return nil
			case <-look.C:
				now, due = LinkMTU(p.Address), true
			case event, open := <-members:
				if !open {
					return nil
				}
				// Guests are many. One that lets the MTU rise waits for the next look.
				due = !event.Member.Guest || tunnel.MTU(p.Address, int(event.Member.Tags.MTU)) < p.mtu
			}
		}
	}
}

// MTU is that of the tunnel: all hosts have to take what one of them sends. Those that have left or were removed do not count. PURE.
func MTU(outer netip.Addr, link int, members []membership.Member) int {
	links := []int{link}
	for _, m := range members {
		if m.Belongs() && !m.Tags.Witness {
			links = append(links, int(m.Tags.MTU))
		}
	}
	return tunnel.MTU(outer, links...)
}
