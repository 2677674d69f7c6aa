package gossip

import (
	"context"
	"net"
	"net/netip"
	"slices"

	"golang.org/x/sync/errgroup"

	"shoal/mesh/membership"
	"shoal/mesh/relay"
	"shoal/peer/transport"
)

// A detour uses relays to reach peers behind NAT, and makes this peer reachable if it is behind NAT itself (mesh/relay).

// prepareDetour sets up the connections through relays. None is used until gossip names a peer that needs one.
func (g *Gossip) prepareDetour() error {
	at, err := g.address()
	if err != nil {
		return err
	}
	g.relay.Log = g.log
	g.away.ID, g.away.Self, g.away.Relays, g.away.Here = g.entry.Self.ID, at, g.reachable, &g.relay
	g.away.Dial = func(ctx context.Context, peerID, service string) (net.Conn, error) {
		return g.link.Dial(ctx, peerID, service)
	}
	g.packets = relay.NewPackets(&g.away)
	if g.entry.Config.BehindNAT {
		g.prepareDirect()
	}
	return nil
}

// address returns the address by which the other peers know this peer.
func (g *Gossip) address() (netip.AddrPort, error) {
	if !g.entry.Config.BehindNAT {
		return g.entry.Endpoint(), nil
	}
	address, err := relay.Address(g.entry.Self.ID)
	return netip.AddrPortFrom(address, uint16(g.entry.Config.Port)), err
}

// reachable lists the live peers that accept inbound connections.
func (g *Gossip) reachable() (ids []string) {
	members := g.members.Load()
	if members == nil {
		return nil
	}
	for _, member := range members.Members() {
		if !relay.Leads(member.Address) && member.Status == membership.Alive {
			ids = append(ids, member.PeerID)
		}
	}
	return ids
}

// Dialers are a few other live peers that accept inbound connections. They verify this peer's address.
func (g *Gossip) Dialers() []string {
	const wanted = 3
	others := slices.DeleteFunc(g.reachable(), func(id string) bool { return id == g.entry.Self.ID })
	return relay.Order(g.entry.Self.ID, others)[:min(wanted, len(others))]
}

// Connect connects to a peer's port, through a relay if the peer is behind NAT.
func (g *Gossip) Connect(ctx context.Context, address string) (net.Conn, error) {
	if at, err := netip.ParseAddrPort(address); err == nil {
		if peerID, behind := relay.PeerAt(at.Addr()); behind {
			return g.away.Connect(ctx, peerID)
		}
	}
	return g.entry.Config.Machine.Network().Dial(ctx, address)
}

// runDetour serves as a relay for peers behind NAT or, if this peer is behind NAT, keeps its connections to relays.
func (g *Gossip) runDetour(ctx context.Context, group *errgroup.Group) error {
	if g.entry.Config.BehindNAT {
		home := &relay.Home{
			ID: g.entry.Self.ID, Dial: g.link.Dial, Relays: g.reachable, Take: func(conn net.Conn) { g.link.Take(ctx, conn) }, Packets: g.packets, Log: g.log,
		}
		group.Go(func() error { return home.Run(ctx) })
		return g.runDirect(ctx, group)
	}
	homes, err := g.link.ListenFor(relay.HomeService, transport.TrustedAndGuests)
	if err != nil {
		return err
	}
	calls, err := g.link.ListenFor(relay.CallService, transport.TrustedAndGuests)
	if err != nil {
		return err
	}
	group.Go(func() error { return g.relay.Run(ctx, homes, calls) })
	return nil
}
