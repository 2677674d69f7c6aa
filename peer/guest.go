package peer

import (
	"context"
	"errors"
	"net"
	"net/http"
	"net/netip"
	"os"
	"path/filepath"
	"runtime"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	guestapi "shoal/internal/rules/guest"
	"shoal/mesh/relay"
	"shoal/peer/admin/adminserver"
	"shoal/peer/daemon/bootstrap"
	"shoal/peer/daemon/config"
	"shoal/peer/daemon/external"
	"shoal/peer/daemon/feeder"
	"shoal/peer/daemon/migrations"
	"shoal/peer/daemon/nodeclient"
	"shoal/peer/host/datadir"
	"shoal/peer/liveness/heartbeat"
	"shoal/peer/maintenance"
	"shoal/peer/node"
	"shoal/peer/node/events"
	"shoal/peer/registry"
	"shoal/peer/state/records"
	"shoal/peer/state/stream"
	"shoal/peer/transport"
	"shoal/peer/transport/apirelay"
	"shoal/peer/transport/noderpc"
	"shoal/peer/wire/adminapi"
)

// guest is a peer without the cluster's keys. It has no store, no gossip and no API server: it reads its feeder's stream, writes through its
// feeder's API, and relays its own clients there. Its lease does not depend on the feeder.
type guest struct {
	nodeHost
	started time.Time
	stream  *stream.Client
	feeder  *feeder.Feeder
	admin   *adminserver.Peer
	running atomic.Bool // the node is open
}

// open implements role. It opens the port and the stream, which outlive the node because announcing a restart needs them.
func (g *guest) open(ctx context.Context, group *errgroup.Group) error {
	if err := guestapi.CheckLabels(g.Config.NodeLabels()); err != nil {
		g.log.Warn("ignoring a label", "error", err) // a peer that was demoted to a guest must start with its old flags
	}
	dial := func(ctx context.Context, peerID, service string) (net.Conn, error) {
		return g.link.Dial(ctx, peerID, service)
	}
	contacts := &feeder.Contacts{Self: g.Self, Dial: g.Config.Machine.Network().Dial}
	contacts.Away.ID = g.Self.ID
	contacts.Away.Self = g.Endpoint()
	contacts.Away.Dial = dial
	contacts.Away.Relays = contacts.Relays
	client := stream.ClientConfig{
		PeerID: g.Self.ID, Zone: g.Config.Zone, Dial: dial, Known: contacts.Feeders, Outdated: g.Self.MarkOutdated, Log: g.log,
	}
	if !g.Config.Machine.Simulated() {
		client.File = g.Config.Dir().Stream()
		if err := os.MkdirAll(filepath.Dir(client.File), 0o700); err != nil {
			return err
		}
	}
	g.stream = stream.NewClient(client)
	g.source = g.stream
	g.peers = g.stream
	g.records = records.New(g.stream, g.clock.Now)
	contacts.Roster = g.stream
	if err := g.openLink(ctx, group, transport.Config{Resolve: contacts.Resolve, Connect: contacts.Connect}); err != nil {
		return err
	}
	g.feeder = feeder.New(g.link, g.stream.Feeder)
	g.addressCheck = g.newAddressCheck(checkGuestEvery, func() []string { return []string{"feeder"} },
		func(ctx context.Context, _, path string, body, answer any) error {
			return g.feeder.Post(ctx, path, body, answer)
		})
	group.Go(func() error { return g.stream.Run(ctx) })
	group.Go(func() error { return contacts.Run(ctx) })
	group.Go(func() error {
		return g.feeder.Run(ctx, func() {
			if g.running.Load() {
				g.node.Reconnected()
			}
		})
	})
	if g.Config.BehindNAT {
		home := &relay.Home{
			ID: g.Self.ID, Dial: dial, Relays: contacts.Relays, Take: func(conn net.Conn) { g.link.Take(ctx, conn) },
			Packets: relay.NewPackets(&contacts.Away), Log: g.log,
		}
		group.Go(func() error { return home.Run(ctx) })
	}
	return nil
}

// serve implements role. The admin socket and the relay come first: the first start waits for a feeder before it opens the node.
func (g *guest) serve(ctx context.Context, group *errgroup.Group, socket net.Listener) error {
	if err := migrations.DataDirectory(g.Config.Dir()); err != nil {
		return err
	}
	firewall := g.newFirewall()
	g.admin = &adminserver.Peer{
		Self: g.Self, Version: g.Config.Version, DataDir: g.Config.DataDir, Started: g.started, Endpoint: g.Endpoint(),
		Roster: g.stream, Feeder: g.feeder, Clock: g.clock, Process: g.lifecycle, AddressCheck: g.addressCheck, Log: g.log,
	}
	self := adminserver.Guest{Peer: g.admin, Firewall: firewall, Registration: g.GuestProblem, FeederID: func() string {
		id, _ := g.stream.Feeder()
		return id
	}}
	leave := maintenance.GuestDeparture{Service: g.admin.Maintenance()}
	forced := leave
	forced.LoseData = true
	programs := adminserver.NewPrograms(g.admin, g.Config.ReplaceProgram)
	calls := adminapi.Calls{
		State: self, Departure: leave, Images: adminserver.Images{Peer: g.admin}, Programs: programs, Gossip: bootstrap.GuestHints{Entry: g.Entry},
		Checks: adminserver.Checks{Peer: g.admin}, Unavailable: adminserver.ErrGuest, ForcedDeparture: forced,
		Disks: adminserver.Disks{Peer: g.admin},
	}
	group.Go(func() error { return adminapi.Run(ctx, socket, calls, g.log) })
	group.Go(func() error { return g.relay(ctx, g.link.API()) })
	group.Go(func() error { return g.watchMembership(ctx) })
	if err := g.prepareNetwork(ctx, firewall); err != nil {
		return err
	}
	if err := g.openNode(ctx, group); err != nil {
		return err
	}
	group.Go(func() error { return self.Report(ctx, g.node.SetProblems) })
	return g.start(ctx, group, programs)
}

func (g *guest) openNode(ctx context.Context, group *errgroup.Group) error {
	client, err := g.feeder.API()
	if err != nil {
		return err
	}
	settings := g.nodeConfig()
	settings.Feeder = g.feeder
	if !g.Config.Machine.Simulated() {
		grants := registry.OpenGrants(g.Config.Dir().PullGrants(), g.log)
		settings.Registry = &registry.GuestPuller{Feeder: g.feeder, Platform: "linux/" + runtime.GOARCH, Grants: grants}
	}
	if g.node, err = node.Open(ctx, settings); err != nil {
		return err
	}
	g.events = events.Source{Client: client, Node: g.Self.Name}
	recorders, stopRecorders := g.events.Recorders(ctx)
	group.Go(func() error {
		<-ctx.Done()
		stopRecorders()
		return nil
	})
	g.node.Connect(client, recorders("kubelet"), nil, nil)
	if !g.Config.Machine.Simulated() {
		g.dirs = g.newDirs(recorders("folders"))
		g.drift = g.newDriftReconciler()
	}
	if observe := g.Config.Machine.Observe; observe != nil {
		observe(config.Inside{PeerID: g.Self.ID, Node: g.node, Root: g})
	}
	g.running.Store(true)
	g.admin.Serve(&adminserver.Serving{Client: client, Node: g.node, Kernel: g.drift, Folders: g.dirs})
	return g.node.SetLinkMTU(g.LinkMTU())
}

// start starts the loops that run until ctx is done.
func (g *guest) start(ctx context.Context, group *errgroup.Group, programs *adminserver.Programs) error {
	listener, err := g.link.Listen(noderpc.Service)
	if err != nil {
		return err
	}
	calls := http.NewServeMux()
	own := &nodeclient.Nodes{Self: g.Self, Own: g.node, Link: g.link, Log: g.log}
	own.Handle(ctx, calls)
	programs.Handle(calls)
	if !g.Config.Machine.Simulated() {
		g.localVolumes().Handle(calls)
	}
	renewer := heartbeat.ForGuest(g.Self, g.link)
	renewer.Clock = g.clock
	renewer.Node = g.node
	renewer.Health = g.node.Health().Report
	renewer.NoVisitors = g.proxyHealth.SetNoVisitors
	renewer.Voucher = g.voucher()
	renewer.Log = g.log
	edge := external.NewGuestEdge(g.node, g.records, g.Config.Machine.Simulated(), g.log)
	group.Go(func() error { return renewer.Run(ctx) })
	group.Go(func() error { return g.addressCheck.Run(ctx) })
	group.Go(func() error { return g.Config.Dir().Watch(ctx, g.node.RelieveDisk) })
	group.Go(func() error { return transport.Serve(ctx, listener, calls, g.log) })
	g.runNode(ctx, group, nodeParts{
		nodes: own, plane: g.dataPlane(edge), edge: edge.Run, contentChanged: func(_, _, _ string) {},
		kubeletPort: g.relay, publishMTU: g.node.SetLinkMTU,
		unassigned: func(ctx context.Context, addresses []netip.Addr) (unassigned []netip.Addr, err error) {
			err = g.feeder.Post(ctx, noderpc.GuestUnassignedPath, addresses, &unassigned)
			return unassigned, err
		},
	})
	if !g.Config.Machine.Simulated() {
		group.Go(func() error { return g.localFiles().Run(ctx) })
	}
	g.log.Info("ready as a guest", "name", g.Self.Name, "address", g.Endpoint(), "after", time.Since(g.started).Round(time.Millisecond))
	return nil
}

// relay forwards the clients of the API port or the kubelet port to the feeder.
func (g *guest) relay(ctx context.Context, clients net.Listener) error {
	return apirelay.Forward(ctx, clients, func(ctx context.Context) (net.Conn, error) {
		g.feeder.Await(ctx, 2*time.Second) // for clients that come during a restart or a change of feeder
		return g.feeder.Dial(ctx, apirelay.Service)
	}, g.log)
}

// watchMembership keeps the guest's identity current, and stops the guest when it is promoted or removed. The pods of a removed
// guest are stopped first.
func (g *guest) watchMembership(ctx context.Context) error {
	keys := g.Self.Cluster().Generation
	err := g.KeepGuest(ctx, func() {
		g.link.EndRefused()
		g.feeder.Reconnect()
		if now := g.Self.Cluster().Generation; now != keys && g.running.Load() {
			keys = now
			g.node.RenewTokens() // a guest does not learn which key was replaced
		}
	})
	switch {
	case g.lifecycle.left.Load():
		return g.Config.Dir().Clear(datadir.Removed) // the guest may have learned of its removal before `peer leave` finished
	case errors.Is(err, bootstrap.ErrTrustChanged):
		g.lifecycle.Restart()
		return nil
	case err != nil && g.running.Load():
		g.node.Disown(ctx)
	}
	return err
}

// handOver implements role.
func (g *guest) handOver() {
	if !g.running.Load() {
		return
	}
	g.stopPodsOnHostShutdown(func(context.Context) {})
	if !g.lifecycle.left.Load() {
		g.announceRestart(context.Background())
	}
}
