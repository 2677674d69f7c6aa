// Package gossip joins a peer to the cluster's gossip, persists the other peers' addresses, and reaches peers behind a NAT through relays.
package gossip

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"shoal/mesh/membership"
	"shoal/mesh/relay"
	"shoal/peer/daemon/bootstrap"
	"shoal/peer/daemon/config"
	"shoal/peer/transport"
)

// service carries gossip streams; its packets are UDP on the same port number.
const service = "shoal/gossip"

// Gossip is this peer's participation in gossip. The link needs gossip to find other peers, and gossip needs the link to talk to them. So
// Gossip is created first, and opened once the link exists.
type Gossip struct {
	entry   *bootstrap.Entry
	link    *transport.Link
	members atomic.Pointer[membership.Membership] // set by Open

	relay   relay.Relay
	away    relay.Away
	packets *relay.Packets
	// tunnels and pathsChanged are for a peer behind NAT; see direct.go.
	tunnels      atomic.Pointer[membership.PeerSet]
	pathsChanged chan struct{}

	// complete says that gossip has known every peer on record since this start.
	complete atomic.Bool
	saving   sync.Mutex

	// telling guards tags. It is held during a broadcast, and waiting for a mutex would stop the clock of testing/synctest.
	telling chan struct{}
	tags    membership.Tags
	log     *slog.Logger
}

// New prepares a peer's gossip. tags are what the peer announces about itself.
func New(e *bootstrap.Entry, tags membership.Tags) (*Gossip, error) {
	g := &Gossip{entry: e, tags: tags, telling: make(chan struct{}, 1), log: e.Config.Logger}
	return g, g.prepareDetour()
}

// Open starts gossip. The peer is alone until [Gossip.Enter].
func (g *Gossip) Open(l *transport.Link) (*membership.Membership, error) {
	g.link = l
	packets, err := g.entry.Config.ListenPacket()
	if err != nil {
		return nil, err
	}
	streams, err := l.Listen(service)
	if err != nil {
		return nil, err
	}
	members, err := membership.Open(membership.Config{
		PeerID: g.entry.Self.ID, Name: g.entry.Self.Name, Advertise: g.away.Self, Detour: g.packets,
		Packets: packets, Streams: streams,
		DialStream: func(ctx context.Context, address netip.AddrPort) (net.Conn, error) {
			return l.DialAddress(ctx, address.String(), service)
		},
		Keys:   g.entry.Self.Cluster().GossipKeys(),
		Tags:   g.tags,
		Logger: g.log,
	})
	g.members.Store(members)
	return members, err
}

// Enter joins gossip through any known peer that responds.
func (g *Gossip) Enter(ctx context.Context, group *errgroup.Group) error {
	if err := g.runDetour(ctx, group); err != nil {
		return err
	}
	if g.entry.Start == bootstrap.Joining {
		err := g.members.Load().Join(ctx, resolveSeeds(ctx, g.entry.Seeds, g.log))
		if errors.Is(err, membership.ErrNameTaken) {
			return fmt.Errorf("%w: choose another with --name", err)
		}
		return err
	}
	// A resuming peer may be the first to return. It must not wait for the others, which may be waiting for it.
	group.Go(func() error {
		g.reenter(ctx)
		return nil
	})
	return nil
}

// reenterAfter is the interval at which the peers' hostnames are resolved again while none of the peers has responded.
const reenterAfter = 15 * time.Second

// reenter looks for the other peers until one responds. They may have moved, so hostnames are resolved again in every round. An address
// that an operator gives meanwhile (`peer join ADDRESS`) also ends the search.
func (g *Gossip) reenter(ctx context.Context) {
	members, seeds := g.members.Load(), g.entry.Seeds
	for round := 0; ctx.Err() == nil && (round == 0 || len(members.Alive()) < 2); round++ {
		joining, cancel := context.WithTimeout(ctx, reenterAfter)
		err := members.Join(joining, append(g.otherSeeds(joining), g.directSeeds()...))
		cancel()
		switch {
		case err == nil && len(seeds) > 0:
			return
		case err != nil && !errors.Is(err, context.DeadlineExceeded) && ctx.Err() == nil:
			g.log.Error("could not join gossip", "error", err)
			return
		case len(seeds) == 0:
			return // no other peer is known, unless FindAll finds some in the records
		}
		g.log.Warn("no other peer is reachable at its known address; if the peers have moved, give a new address: peer join "+
			"ADDRESS", "addresses", seeds)
	}
}

// resolveSeeds resolves hostnames to addresses, and skips those that cannot be resolved now.
func resolveSeeds(ctx context.Context, addresses []string, log *slog.Logger) []netip.AddrPort {
	var seeds []netip.AddrPort
	for _, seed := range addresses {
		host, port, err := net.SplitHostPort(seed)
		if err != nil {
			continue
		}
		number, err := net.DefaultResolver.LookupPort(ctx, "tcp", port)
		if err != nil {
			continue
		}
		addresses, err := net.DefaultResolver.LookupNetIP(ctx, "ip", host)
		if err != nil {
			log.Warn("a peer's address cannot be resolved", "address", seed, "error", err)
			continue
		}
		for _, address := range addresses {
			seeds = append(seeds, netip.AddrPortFrom(address.Unmap(), uint16(number)))
		}
	}
	slices.SortFunc(seeds, netip.AddrPort.Compare)
	return slices.Compact(seeds)
}

// Resolve finds a peer's address.
func (g *Gossip) Resolve(peerID string) (string, error) {
	if members := g.members.Load(); members != nil {
		if address, ok := members.Address(peerID); ok {
			return address.String(), nil
		}
	}
	return "", fmt.Errorf("peer %s is not known to gossip", peerID)
}

// Hint joins gossip through current addresses that an operator has given.
func (g *Gossip) Hint(ctx context.Context, addresses []string) error {
	var given []string
	for _, address := range addresses {
		address = config.WithPort(address)
		if err := config.CheckAddress(address); err != nil {
			return err
		}
		if err := g.entry.Self.CheckAddress(ctx, g.entry.Config.Machine.Network().Dial, address); err != nil {
			return err
		}
		given = append(given, address)
	}
	seeds := resolveSeeds(ctx, given, g.log)
	if len(seeds) == 0 {
		return fmt.Errorf("none of %s can be resolved", strings.Join(addresses, ", "))
	}
	joining, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	if err := g.members.Load().Join(joining, seeds); err != nil {
		return fmt.Errorf("no peer is reachable there: %w", err)
	}
	return nil
}

// LeaveLost calls lost for each peer that gossip declares failed, and closes the connections that are relayed through that peer.
func (g *Gossip) LeaveLost(ctx context.Context, lost func(peerID string)) error {
	for change := range g.members.Load().Subscribe(ctx) {
		if change.Kind == membership.EventFailed {
			lost(change.Member.PeerID)
			g.away.Lost(change.Member.PeerID)
		}
	}
	return nil
}

// SetMTU announces the MTU of this host's link.
func (g *Gossip) SetMTU(mtu int) error {
	return g.tell(func(tags *membership.Tags) { tags.MTU = uint16(mtu) })
}

// SetBoth announces that this host has addresses of both IP families. Whether the cluster is dual-stack is unknown until gossip is open.
func (g *Gossip) SetBoth() error {
	return g.tell(func(tags *membership.Tags) { tags.Both = true })
}

// SetAPIClaim announces this peer's claim to the API address.
func (g *Gossip) SetAPIClaim(claim membership.APIClaim) error {
	return g.tell(func(tags *membership.Tags) { tags.API = claim })
}

// IsMemberAddress reports whether a member of gossip, and so a full peer, has that address.
func (g *Gossip) IsMemberAddress(address netip.Addr) bool {
	members := g.members.Load()
	return members != nil && slices.ContainsFunc(members.Addresses(), func(a netip.AddrPort) bool { return a.Addr() == address })
}

// IsBare reports whether a peer says that it holds no replica.
func (g *Gossip) IsBare(peerID string) bool {
	member, _ := g.members.Load().Member(peerID)
	return member.Tags.Bare
}

// Overloaded is [membership.Membership.Overloaded], and false before gossip has started.
func (g *Gossip) Overloaded() bool {
	members := g.members.Load()
	return members != nil && members.Overloaded()
}

// TellHolding clears this peer's Bare tag once holds is closed.
func (g *Gossip) TellHolding(ctx context.Context, holds <-chan struct{}) {
	select {
	case <-ctx.Done():
		return
	case <-holds:
	}
	// memberlist drops an update that coincides with its own refutation of a suspicion, and returns an error some seconds later. So retry.
	for bare := g.IsBare(g.entry.Self.ID); bare && ctx.Err() == nil; {
		bare = g.tell(func(tags *membership.Tags) { tags.Bare = false }) != nil
	}
}

// tell changes the tags. The change takes effect even if the wait for its broadcast times out.
func (g *Gossip) tell(change func(*membership.Tags)) error {
	g.telling <- struct{}{}
	defer func() { <-g.telling }()
	change(&g.tags)
	return g.members.Load().SetTags(g.tags)
}
