package peer

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"time"

	"golang.org/x/sync/errgroup"

	"shoal/consensus"
	"shoal/consensus/store"
	"shoal/internal/rules/protocol"
	"shoal/mesh/membership"
	"shoal/peer/api/storage"
	"shoal/peer/daemon/bootstrap"
	"shoal/peer/daemon/config"
	"shoal/peer/daemon/gossip"
	"shoal/peer/host/sockholder"
	"shoal/peer/liveness/clock"
	"shoal/peer/liveness/heartbeat"
	"shoal/peer/liveness/lease"
	"shoal/peer/network/dialback"
	"shoal/peer/state/feed"
	"shoal/peer/state/projection"
	"shoal/peer/state/records"
	"shoal/peer/state/roster"
	"shoal/peer/transport"
	"shoal/peer/transport/noderpc"
	"shoal/peer/wire/storekey"
	"shoal/runtime/containerd"
)

// wireGuardPort is the UDP port of every peer's tunnel.
const wireGuardPort = config.WireGuardPort

// base is the lowest layer of a peer: the peer port, gossip and the store.
type base struct {
	*bootstrap.Entry
	log          *slog.Logger
	clock        *clock.Clock
	leases       *heartbeat.Table
	gossip       *gossip.Gossip
	socketHolder *sockholder.Client // nil on a simulated machine
	link         *transport.Link
	nodecalls    *noderpc.Client
	addressCheck *dialback.Checker // may be nil
	members      *membership.Membership
	host         *consensus.Host
	directory    *storage.Directory
	records      *records.Records
	volumes      *records.Volumes // nil on a simulated machine, and on a witness
	names        gossip.Names
	revoked      records.Revoked
	guests       records.Guests
	oldPeers     gossip.OldPeers
	nodeFeed     feed.Shared // a witness does not run it
	roster       *roster.Roster
}

func newBase(entered *bootstrap.Entry) *base {
	b := &base{Entry: entered, log: entered.Config.Logger, clock: clock.New(entered.Config.Machine.Now)}
	b.revoked.Guests = &b.guests
	b.leases = heartbeat.NewTable(b.clock)
	return b
}

// open opens the port, gossip and the store.
func (b *base) open(ctx context.Context, group *errgroup.Group) error {
	var err error
	if b.gossip, err = gossip.New(b.Entry, b.tags()); err != nil {
		return err
	}
	link := transport.Config{
		Resolve: b.resolve, Refuse: b.revoked.Refuse, RefuseService: b.oldPeers.Refuse, Connect: b.gossip.Connect, Reserved: b.gossip.IsMemberAddress,
	}
	if err := b.openLink(ctx, group, link); err != nil {
		return err
	}
	b.nodecalls = noderpc.NewClient(b.link.Dial)
	b.addressCheck = b.newAddressCheck(checkPeerEvery, b.gossip.Dialers, b.nodecalls.Post)
	group.Go(func() error { return b.Self.Run(ctx, b.clock.Now, b.log) })
	if b.members, err = b.gossip.Open(b.link); err != nil {
		return err
	}
	b.names.Members = b.members
	b.roster = roster.New(b.members, &b.guests, &b.nodeFeed)
	group.Go(func() error { return b.roster.Run(ctx) })
	group.Go(func() error { return b.oldPeers.Run(ctx, b.roster, b.link.EndRefused) })
	if err := b.gossip.Enter(ctx, group); err != nil {
		return err
	}
	if err := b.openStore(ctx); err != nil {
		return err
	}
	group.Go(func() error { return b.host.Failed(ctx) })
	group.Go(func() error { return b.gossip.FindAll(ctx, b.records) })
	go b.gossip.TellHolding(ctx, b.host.Holds()) // not in group: a stopping peer does not wait for this announcement
	go b.gossip.TellDistance(ctx)
	return nil
}

// openLink opens the peer port. The caller sets the fields of config that resolve, dial and refuse other peers; openLink sets the rest.
func (b *base) openLink(ctx context.Context, group *errgroup.Group, config transport.Config) (err error) {
	config.Identity = b.Self
	config.Listen = b.Config.Listen
	config.Port = b.Config.Port
	config.Logger = b.log
	config.OpenPort = b.Config.Machine.Network().Listen
	if b.Config.Machine.Simulated() {
		config.ComputingHandshakes = 1 // a simulated machine has one core, however many the real host has
	} else {
		b.socketHolder = sockholder.Connect(sockholder.Socket(containerd.StateDir(b.Config.DataDir)), b.log)
		config.Keep = b.socketHolder.Keep
		config.OpenPort = func(ctx context.Context, address string) (net.Listener, error) {
			return b.socketHolder.Listen(address, func() (net.Listener, error) { return transport.OpenPort(ctx, address) })
		}
	}
	if b.link, err = transport.Open(config); err != nil {
		return err
	}
	if b.socketHolder != nil {
		group.Go(func() error {
			return b.socketHolder.Run(ctx, func(client net.Conn) { go b.link.Take(ctx, client) })
		})
	}
	group.Go(func() error { return b.link.Run(ctx) })
	return nil
}

// tags returns this peer's initial gossip tags.
func (b *base) tags() membership.Tags {
	return membership.Tags{
		Zone: b.Config.Zone, Version: b.Config.Version, WireGuardPort: wireGuardPort, WireGuardKey: b.Self.WireGuard.Public().String(),
		Witness: b.Config.Witness, Announces: !b.Config.Witness && !b.Config.BehindNAT &&
			!b.Config.Machine.Simulated(), MTU: uint16(b.LinkMTU()),
		Registry: !b.Config.Witness && !b.Config.Machine.Simulated(),
		Distance: membership.Nearby,
		Level:    protocol.Current,
		Bare:     consensus.IsBare(b.Config.Machine.StoreFS, b.Config.Dir().Store()),
	}
}

// openStore opens the local replicas, and on a founder initializes the store or completes an interrupted initialization.
func (b *base) openStore(ctx context.Context) error {
	host, err := consensus.Open(ctx, consensus.Config{
		PeerID: b.Self.ID, ClusterID: b.Self.Cluster().ID, Dir: b.Config.Dir().Store(),
		Listen: b.link.Listen, Dial: b.dialStore, Peers: b.members.Alive, PeerName: b.names.Of, Offset: b.clock.Ahead, Now: b.Config.Machine.Now,
		Elapsed: b.Config.Machine.Elapsed, ReadLeases: b.Config.ReadLeases, Seeds: b.Seeds,
		History: store.Limits{Bytes: b.Config.HistoryBytes, Age: b.Config.HistoryAge},
		FS:      b.Config.Machine.StoreFS, Frugal: b.Config.Machine.Frugal, Logger: b.log,
		Recovered: b.recovered, Withheld: storekey.Volumes, Bare: b.gossip.IsBare, Projections: projection.ForStore(),
		Overloaded: b.gossip.Overloaded,
	})
	if errors.Is(err, consensus.ErrDamaged) {
		return fmt.Errorf("%w: nothing was changed; if other peers hold replicas of its shards, move %s away and start the peer again to resync "+
			"from them; the only peer of a cluster needs a backup (`peer backup restore-cluster`)",
			err, b.Config.Dir().Store())
	}
	if err != nil {
		return err
	}
	b.host = host
	b.directory = storage.NewDirectory(host)
	b.records = records.New(host, b.clock.Now)
	b.names.Know(b.records)
	if !b.Config.Machine.Simulated() && !b.Config.Witness {
		b.volumes = records.NewVolumes(b.records)
	}
	// Seed the clock's offset for the time until the first lease renewal, which needs a meta leader.
	if ahead, known := host.ClockAhead(ctx); known {
		b.clock.Note(lease.Verdict{Ahead: ahead, Clocks: 2}, b.clock.Moment()) // this clock, and at least one other
		b.clock.Report(b.log)
	}
	return b.FoundStore(ctx, host, b.records)
}

// storeConnectTimeout bounds the wait for a host to accept a connection of the store. TCP doubles the pause between its attempts, so after an
// outage a new attempt gets through sooner than an old one.
const storeConnectTimeout = 1500 * time.Millisecond

// dialStore takes a peer's ID, or one of the seeds. Those are addresses, because gossip knows no IDs yet when the store opens.
func (b *base) dialStore(ctx context.Context, peer, service string) (net.Conn, error) {
	if _, _, err := net.SplitHostPort(peer); err != nil {
		return b.link.DialWithin(ctx, peer, service, storeConnectTimeout)
	}
	conn, err := b.link.DialAddress(ctx, peer, service)
	if err != nil {
		return nil, err
	}
	return conn, nil
}

// recovered is consensus.Config.Recovered: it runs after a shard was recovered from the local replica.
func (b *base) recovered(ctx context.Context, host *consensus.Host, shard uint64) error {
	if shard != consensus.MetaShard {
		return nil
	}
	return records.New(host, b.clock.Now).DoubtVolumes(ctx)
}

// close transfers leaderships and stops the store, gossip and the port, in this order: the store needs the other two.
func (b *base) close() error {
	ctx, cancel := context.WithTimeout(context.Background(), shutdownTimeout)
	defer cancel()
	var failed []error
	if b.host != nil {
		failed = append(failed, b.host.Shutdown(ctx))
	}
	if b.members != nil {
		failed = append(failed, b.members.Shutdown())
	}
	if b.link != nil {
		b.link.Close()
	}
	return errors.Join(failed...)
}

// startMaintenance starts the maintenance loops that both a full peer and a witness run until ctx is done. relieveDisk frees space on a full disk.
func (b *base) startMaintenance(ctx context.Context, group *errgroup.Group, relieveDisk func(context.Context)) {
	group.Go(func() error { return b.gossip.KeepSeeds(ctx) })
	group.Go(func() error { return b.KeepIncarnation(ctx, b.records) })
	group.Go(func() error { return b.gossip.LeaveLost(ctx, b.host.DropPeer) })
	group.Go(func() error { return b.Config.Dir().Watch(ctx, relieveDisk) })
}
