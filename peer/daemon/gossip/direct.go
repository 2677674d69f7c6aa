package gossip

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"net/netip"
	"os"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"shoal/internal/atomicfile"
	"shoal/internal/sleep"
	"shoal/mesh/membership"
	"shoal/mesh/relay"
	"shoal/peer/transport"
)

// directPaths are saved for the next start. A restart then changes no path, and peers behind one NAT find each other while no relay is up.
type directPaths struct {
	Peers   map[string]netip.AddrPort `json:"peers"`
	Tunnels membership.PeerSet        `json:"tunnels,omitempty"`
}

func (p directPaths) tag(tags *membership.Tags) {
	tags.Direct = membership.NewPeerSet(slices.Collect(maps.Keys(p.Peers)))
	tags.Tunnels = p.Tunnels
}

// prepareDirect sets up the direct paths of a peer behind NAT.
func (g *Gossip) prepareDirect() {
	g.pathsChanged = make(chan struct{}, 1)
	g.away.Direct = &relay.Direct{
		Self: g.away.Self, Neighbors: g.neighbors, Probe: g.probe, Dial: g.entry.Config.Machine.Network().Dial, Log: g.log,
		Changed: g.notePaths, Opened: g.away.Bypassed, Stalled: func(address netip.Addr) { g.link.EndWith(address) },
	}
	var saved directPaths
	if text, err := os.ReadFile(g.entry.Config.Dir().DirectPaths()); err != nil || json.Unmarshal(text, &saved) != nil {
		saved = directPaths{} // the paths are found again
	}
	g.away.Direct.Resume(saved.Peers)
	g.tunnels.Store(&saved.Tunnels)
	g.tags.Local = g.entry.Endpoint()
	saved.tag(&g.tags)
}

func (g *Gossip) neighbors() (all []relay.Neighbor) {
	for _, m := range g.members.Load().Members() {
		n := relay.Neighbor{ID: m.PeerID, Alive: m.Status == membership.Alive, Reaches: m.Tags.Direct.Has(g.entry.Self.ID)}
		if m.Belongs() && m.Tags.Local.Addr() != g.entry.Address { // a host with this host's address is in another network
			n.Address = m.Tags.Local
		}
		all = append(all, n)
	}
	return all
}

func (g *Gossip) probe(ctx context.Context, peerID string, address netip.AddrPort) (relay.Probe, error) {
	conn, err := g.link.DialAddress(ctx, address.String(), relay.DirectService)
	if err != nil {
		return nil, err
	}
	if conn.PeerID() != peerID {
		_ = conn.Close()
		return nil, fmt.Errorf("%w: %s", transport.ErrWrongPeer, conn.PeerID())
	}
	return conn, nil
}

func (g *Gossip) runDirect(ctx context.Context, group *errgroup.Group) error {
	listener, err := g.link.Listen(relay.DirectService)
	if err != nil {
		return err
	}
	group.Go(func() error { return g.away.Direct.Serve(ctx, listener, g.packets) })
	group.Go(func() error { return g.away.Direct.Run(ctx) })
	go g.tellPaths(ctx) // not in group: a stopping peer does not wait for an announcement
	return nil
}

// SetTunnels announces the peers behind NAT whose tunnel packets arrive directly. It does not wait, and is only for a peer behind NAT.
func (g *Gossip) SetTunnels(peers membership.PeerSet) {
	if *g.tunnels.Swap(&peers) != peers {
		g.notePaths()
	}
}

func (g *Gossip) notePaths() {
	select {
	case g.pathsChanged <- struct{}{}:
	default:
	}
}

// tellPaths saves and announces the direct paths after each change.
func (g *Gossip) tellPaths(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-g.pathsChanged:
		}
		paths := directPaths{Peers: g.away.Direct.Verified(), Tunnels: *g.tunnels.Load()}
		text, err := json.Marshal(paths)
		if err == nil {
			err = atomicfile.Write(g.entry.Config.Dir().DirectPaths(), text, atomicfile.Durable)
		}
		if err != nil {
			g.log.Error("could not save the direct paths", "error", err)
		}
		if g.tell(paths.tag) != nil && sleep.For(ctx, time.Second) == nil {
			g.notePaths()
		}
	}
}

// directSeeds are the addresses of the direct paths.
func (g *Gossip) directSeeds() []netip.AddrPort {
	if g.away.Direct == nil {
		return nil
	}
	return slices.SortedFunc(maps.Values(g.away.Direct.Verified()), netip.AddrPort.Compare)
}
