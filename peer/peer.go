// Package peer is the peer daemon: it wires consensus, placement, runtime and mesh together and serves the Kubernetes API over them.
//
// Decisions are in pure packages, and I/O is in the adapters of those four. The control loops between them are in the packages below this one, which
// do not import it:
//
//	on every peer           node (pods), dataplane (tunnel, virtual IPs, DNS), heartbeat, meta.Balancer, transport, gossip, the API
//	on a shard's leader     datashard (workloads, scheduling, endpoints, evictions)
//	on the meta leader      meta.Leader (node liveness, replica placement), controllers
//
// This package defines the order in which a peer opens, starts, hands over and closes:
//
//	Peer      the whole daemon
//	base      port, gossip and store; a witness has nothing else
//	nodeHost  the node and the data plane
//	server    a nodeHost on the store, and the API
//	guest     a nodeHost on a feeder's stream, with the port and nothing else of base
package peer

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"

	"shoal/peer/admin/adminserver"
	"shoal/peer/api"
	"shoal/peer/daemon/bootstrap"
	"shoal/peer/daemon/config"
	"shoal/peer/daemon/migrations"
	"shoal/peer/health/crashlog"
	"shoal/peer/leader/meta"
	"shoal/peer/maintenance"
	"shoal/peer/node"
	"shoal/peer/state/keyring"
	"shoal/peer/state/records"
	"shoal/peer/wire/adminapi"
	"shoal/runtime/containerd"
	"shoal/runtime/volumes"
)

// shutdownTimeout bounds the handover of leaderships at shutdown.
const shutdownTimeout = 10 * time.Second

// Peer is a full peer or a witness.
type Peer struct {
	*base
	started       time.Time
	lifecycle     lifecycle
	keys          *keyring.Keyring
	keysInUse     keyring.InUse
	adminServices adminServices
	server        atomic.Pointer[server] // set once the node and the API are open
}

// ErrRestart is returned by Run when the peer must be started again with the same arguments, for example because a shard recovery
// takes effect only at startup, or because the binary was replaced.
var ErrRestart = errors.New("the peer must restart")

// Final reports whether err needs an operator: until the operator follows the error's advice, every restart fails the same way.
func Final(err error) bool {
	return errors.As(err, new(bootstrap.Final))
}

// Run creates a cluster, joins one or resumes, depending on the data directory and the addresses, and serves until ctx is done. It returns
// nil after a graceful shutdown, and otherwise an error that is one sentence for the user.
func Run(ctx context.Context, cfg config.Config) error {
	cfg, err := cfg.WithDefaults()
	if err != nil {
		return err
	}
	err = bootstrap.Check(cfg)
	if errors.Is(err, syscall.ENOSPC) && !isRunning(ctx, cfg) {
		node.RelieveDisk(ctx, node.Config{DataDir: cfg.DataDir, CgroupParent: cfg.CgroupParent, Platform: cfg.Machine.Platform, Log: cfg.Logger})
		err = bootstrap.Check(cfg)
	}
	if err != nil {
		return noteEarlyExit(ctx, cfg, err)
	}
	// The admin socket comes first: it ensures one process per data directory, before anything in the directory is changed.
	socket, err := cfg.OpenAdmin()
	if err != nil {
		return noteEarlyExit(ctx, cfg, err)
	}
	defer socket.Close()
	if cfg.Machine.Simulated() {
		return runLocked(ctx, cfg, socket)
	}
	start, err := crashlog.Begin(containerd.StateDir(cfg.DataDir))
	if err != nil {
		cfg.Logger.Warn("if this peer fails to start, other peers cannot report the reason", "error", err)
	}
	defer time.AfterFunc(crashlog.WellAfter, start.Well).Stop()
	err = runLocked(ctx, cfg, socket)
	if errors.Is(err, ErrRestart) {
		start.Well()
	} else {
		start.End(err)
	}
	return err
}

// noteEarlyExit records and returns the error of a start that did not get the data directory's lock. It records nothing if no peer has run since
// the host booted, or if one runs now.
func noteEarlyExit(ctx context.Context, cfg config.Config, reason error) error {
	stateDir := containerd.StateDir(cfg.DataDir)
	if _, err := os.Stat(stateDir); err != nil || cfg.Machine.Simulated() || errors.Is(reason, adminapi.ErrRunning) {
		return reason
	}
	if isRunning(ctx, cfg) {
		return reason
	}
	start, _ := crashlog.Begin(stateDir) // a user without privileges records nothing
	start.End(reason)
	return reason
}

// isRunning reports whether another process serves the data directory's admin socket.
func isRunning(ctx context.Context, cfg config.Config) bool {
	conn, err := new(net.Dialer).DialContext(ctx, "unix", cfg.Dir().Socket())
	if err == nil {
		conn.Close()
	}
	return err == nil
}

// runLocked bootstraps and runs the peer. The caller has exclusive use of the data directory.
func runLocked(ctx context.Context, cfg config.Config, socket net.Listener) error {
	started := time.Now()
	if !cfg.Machine.Simulated() {
		if err := containerd.CheckHelpers(containerd.StateDir(cfg.DataDir)); err != nil {
			return bootstrap.Final{Err: fmt.Errorf("%w. If this version stays installed, as after a package upgrade, just reboot the host", err)}
		}
	}
	api.LogTo(cfg.Logger)
	retrier := &bootstrap.Retrier{Log: cfg.Logger}
	stopWaiting := adminapi.Wait(socket, retrier.Reason)
	entered, err := bootstrap.Enter(ctx, cfg, retrier)
	stopWaiting()
	if errors.Is(err, bootstrap.ErrStopped) {
		return nil
	}
	if err != nil {
		return err
	}
	if err := errors.Join(entered.NoteHost(records.Second{}), entered.ExemptFromProxy(records.Second{})); err != nil {
		return err
	}
	b := newBase(entered)
	b.thawAfterBackup()
	if entered.Self.Guest() {
		g := &guest{nodeHost: nodeHost{base: b, lifecycle: new(lifecycle)}, started: started}
		return b.run(ctx, g, g.lifecycle, socket)
	}
	p := &Peer{base: b, started: started}
	return b.run(ctx, p, &p.lifecycle, socket)
}

// role is the part of the lifecycle that differs between a Peer and a guest.
type role interface {
	// open starts the outer layer, and serve the inner one (see base.run). Each returns once its goroutines have been started.
	open(ctx context.Context, group *errgroup.Group) error
	serve(ctx context.Context, group *errgroup.Group, socket net.Listener) error
	// handOver runs at the start of a graceful shutdown, while both layers still serve.
	handOver()
}

func (p *Peer) handOver() {
	if server := p.server.Load(); server != nil {
		server.handOver()
	}
}

// run runs a peer in two layers. The inner layer has the node, the API and the control loops. It stops first, while the outer layer still
// provides the store and the port. In a graceful shutdown, leaderships are transferred before either layer stops.
func (b *base) run(ctx context.Context, p role, life *lifecycle, socket net.Listener) error {
	requested, shutDown := context.WithCancel(ctx)
	defer shutDown()
	ctx, cancel := context.WithCancel(context.WithoutCancel(requested))
	defer cancel()
	life.graceful = shutDown
	life.immediate = cancel
	defer context.AfterFunc(requested, func() {
		p.handOver()
		cancel()
	})()
	outerCtx, cancelOuter := context.WithCancel(context.WithoutCancel(ctx))
	defer cancelOuter()
	outerGroup, outerCtx := errgroup.WithContext(outerCtx)

	err := p.open(outerCtx, outerGroup)
	if err == nil {
		innerGroup, innerCtx := errgroup.WithContext(ctx)
		stop := context.AfterFunc(outerCtx, cancel) // stop the inner layer if the outer one fails
		err = p.serve(innerCtx, innerGroup, socket)
		if err != nil {
			cancel()
		}
		err = errors.Join(err, awaitStop(innerCtx, "the node and the API", innerGroup.Wait))
		stop()
	}
	cancel()
	err = errors.Join(err, awaitStop(ctx, "the store and the port", func() error {
		closed := b.close()
		cancelOuter()
		return errors.Join(closed, outerGroup.Wait())
	}))
	switch {
	case err == nil && life.left.Load():
		return b.deleteClusterState()
	case life.restart.Load():
		if err != nil { // the next process redoes any interrupted work
			b.log.Warn("this peer did not shut down cleanly before its restart", "error", err)
		}
		return ErrRestart
	}
	return err
}

// deleteClusterState deletes this host's cluster state after the peer has left the cluster. The node's directory is deleted first, because it
// contains mounts.
func (b *base) deleteClusterState() (err error) {
	if !b.Config.Machine.Simulated() && !b.Config.Witness {
		err = volumes.RemoveAll(filepath.Join(b.Config.DataDir, "node"))
	}
	b.ForgetCluster()
	return errors.Join(err, b.Config.Dir().Forget())
}

// lifecycle lets a peer's components stop the peer, and records whether the peer then restarts or deletes its cluster state.
type lifecycle struct {
	graceful  context.CancelFunc // like canceling Run's ctx: leaderships are transferred first
	immediate context.CancelFunc // skips the handover
	left      atomic.Bool        // the peer has left the cluster permanently
	restart   atomic.Bool        // the peer must restart
}

var _ maintenance.Process = (*lifecycle)(nil)

// Restart implements maintenance.Process.
func (l *lifecycle) Restart() {
	l.restart.Store(true)
	l.graceful()
}

// Leave implements maintenance.Process.
func (l *lifecycle) Leave() { l.left.Store(true) }

// End implements maintenance.Process.
func (l *lifecycle) End() { l.immediate() }

// serve implements role. It starts the inner layer, which runs until ctx is done.
func (p *Peer) serve(ctx context.Context, group *errgroup.Group, socket net.Listener) error {
	p.keys = p.newKeyring()
	p.adminServices = p.newAdminServices()
	group.Go(func() error { return adminapi.Run(ctx, socket, p.calls(), p.log) })
	if err := p.followKeys(ctx, group); err != nil {
		return err
	}
	if err := p.RefuseOldGuests(ctx, &p.guests, p.nodecalls.Post); err != nil {
		return err
	}
	if err := migrations.DataDirectory(p.Config.Dir()); err != nil { // after the last refusal, so that a refused start migrates nothing
		return err
	}
	balancer := &meta.Balancer{
		Host: p.host, Records: p.records, Members: p.members, Clock: p.clock, PeerID: p.Self.ID, Leases: p.leases, Log: p.log,
	}
	group.Go(func() error { return balancer.Run(ctx) })
	group.Go(func() error { return p.watchMembership(ctx) })
	if p.Config.Witness {
		return p.serveWitness(ctx, group)
	}
	if err := p.Register(ctx, group, p.records, p.clock.Now, p.members.IsAlive); err != nil {
		return err
	}
	server, err := p.openServer(ctx, group)
	if err != nil {
		return err
	}
	p.server.Store(server)
	p.adminServices.self.Serve(&adminserver.Serving{
		API: server.api, Client: server.client, Node: server.node, Backups: server.backups, Kernel: server.drift, Folders: server.dirs,
		Edge: &server.edge, History: server.history.Archive, Copies: server.volumeAgent, VolumeFiles: server.files, Objects: server.console,
		Registry: server.registry, Nodes: server.volumeNodes(),
	})
	balancer.Serve(server.node)
	if err := server.start(ctx, group, p.keys); err != nil {
		return err
	}
	group.Go(func() error { return server.announceReady(ctx, p.started) })
	return nil
}

// watchMembership stops this peer if it was removed or is a duplicate, after stopping its pods. A peer that was demoted to a guest restarts instead.
func (p *Peer) watchMembership(ctx context.Context) error {
	err := p.Belongs(ctx, p.members, p.clock)
	if err == nil || ctx.Err() != nil || p.lifecycle.left.Load() {
		return nil
	}
	if errors.Is(err, bootstrap.ErrTrustChanged) {
		p.lifecycle.Restart()
		return nil
	}
	if server := p.server.Load(); server != nil {
		server.node.Disown(ctx)
	}
	return err
}
