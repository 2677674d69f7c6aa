package consensus

import (
	"context"
	"errors"
	"path/filepath"
	"time"

	"golang.org/x/sync/semaphore"

	"shoal/consensus/fault"
	"shoal/consensus/logstore"
	"shoal/consensus/manifest"
)

// Host is one peer's part in the store. It embeds one component per duty.
type Host struct {
	*client     // reads, writes and watches shards, wherever they are
	*catalog    // what is known here of all shards
	*replicas   // those that run here
	*groups     // changes the raft groups that this host leads
	*founding   // makes the cluster's first shards, and further ones
	*recovery   // brings back shards that have lost their quorum
	*peers      // calls other peers
	*clock      // stamps what is written
	*peerClocks // compares it with the others'

	cfg         Config
	life        *lifetime
	dir         *manifest.Dir
	server      *server
	reconciler  *reconciler
	assignments *assignments
}

// Open starts the host over its data directory: replicas that the directory holds come
// back to life, nothing else happens until Found is called or an assignment names
// this peer.
//
// Errors: ErrForeignData, ErrNewerFormat, and what the disk says.
func Open(ctx context.Context, cfg Config) (*Host, error) {
	cfg, err := cfg.withDefaults()
	if err != nil {
		return nil, err
	}
	if err := manifest.RefuseForeignSettings(); err != nil {
		return nil, err
	}
	f, err := manifest.Open(cfg.FS, cfg.Dir, cfg.ClusterID, cfg.PeerID)
	if err != nil {
		return nil, err
	}
	fault.SetLogger(cfg.Logger)
	crashes, err := takeCrash(cfg, f)
	if err != nil {
		return nil, err
	}
	h := build(ctx, cfg, f)
	if err := h.startRaft(crashes); err != nil {
		h.life.end()
		return nil, err
	}
	if err := h.start(); err != nil {
		return nil, errors.Join(err, h.Shutdown(ctx))
	}
	return h, nil
}

// takeCrash writes down what ended the process before, if that was a replica's fault.
func takeCrash(cfg Config, f *manifest.Dir) (*fault.CrashLog, error) {
	if cfg.FS != nil {
		return nil, nil
	}
	log, crashed, err := fault.OpenCrashLog(cfg.Dir)
	if err != nil || crashed == nil {
		return log, err
	}
	cfg.Logger.Error("the last process of this peer crashed", "error", crashed.Error(), "trace", filepath.Join(cfg.Dir, fault.LastCrash))
	return log, f.Note(*crashed)
}

// build creates the components in the order of their dependencies.
func build(ctx context.Context, cfg Config, f *manifest.Dir) *Host {
	life, changed := newLifetime(ctx), &signal{}
	routes := newRoutes(cfg)
	clock := &clock{wall: cfg.Now}
	peers := newPeers(cfg, life, clock, routes)
	clocks := &peerClocks{cfg: cfg, peers: peers, asking: semaphore.NewWeighted(1)}
	clock.offset = clocks.ClockAhead
	replicas := newReplicas(newRaft(cfg, life, changed), f, clock)
	catalog := &catalog{cfg: cfg, dir: f, replicas: replicas, routes: routes, trouble: map[uint64]string{}}
	client := &client{
		cfg: cfg, life: life, changed: changed, clock: clock, replicas: replicas, routes: routes, peers: peers, catalog: catalog,
		closers: closers{serve: life.serve}, passers: closers{serve: life.serve}, askers: closers{serve: life.serve},
	}
	replicas.beside = client.sweepExpired
	assignments := &assignments{client: client, routes: routes}
	h := &Host{
		cfg: cfg, life: life, dir: f, assignments: assignments,
		client: client, catalog: catalog, replicas: replicas, peers: peers, clock: clock, peerClocks: clocks,
		server: &server{
			cfg: cfg, life: life, clock: clock, clocks: clocks, replicas: replicas, routes: routes, catalog: catalog,
			beats: beats{history: cfg.History}, projector: projector{projections: cfg.Projections},
		},
		reconciler: &reconciler{
			cfg: cfg, changed: changed, dir: f, replicas: replicas, routes: routes, peers: peers, assignments: assignments, catalog: catalog,
		},
		groups: &groups{
			cfg: cfg, changed: changed, dir: f, replicas: replicas, routes: routes, peers: peers, assignments: assignments,
			learners: map[uint64]learners{},
		},
		founding: &founding{cfg: cfg, changed: changed, dir: f, replicas: replicas, routes: routes, client: client},
		recovery: &recovery{
			cfg: cfg, dir: f, replicas: replicas, routes: routes, peers: peers, client: client, assignments: assignments, catalog: catalog,
		},
	}
	h.recovered = func(ctx context.Context, shard uint64) error {
		if cfg.Recovered == nil {
			return nil
		}
		return cfg.Recovered(ctx, h, shard)
	}
	return h
}

func (h *Host) start() error {
	if err := h.server.listen(); err != nil {
		return err
	}
	ctx := h.life.ctx
	h.life.begin(
		h.server.serve,
		func() { h.server.beats.run(ctx) },
		func() { h.raft.reports.run(ctx) },
	)
	if err := h.startReplicas(); err != nil {
		return err
	}
	h.life.begin(
		func() { h.assignments.follow(ctx) },
		func() { h.reconciler.run(ctx) },
		func() { h.reconciler.lookForRemovals(ctx) },
		func() { h.regroup(ctx) },
		func() { h.finishRecoveries(ctx) },
	)
	if h.cfg.SnapshotEntries == 0 {
		h.life.begin(func() { h.makeSnapshots(ctx) })
	}
	return nil
}

// DiskID is drawn when the data directory is made and goes with it.
func (h *Host) DiskID() string { return h.dir.DiskID() }

// SyncStats says how long the disk takes to make the raft log durable.
type SyncStats = logstore.SyncStats

// Syncs returns the statistics of this host's disk, also while the disk stalls.
func (h *Host) Syncs() SyncStats { return h.logs.Syncs() }

// IsBare reports whether the store's directory, which is not open and need not be there, surely has no replica. fs is as in Config.
func IsBare(fs FS, dir string) bool { return manifest.IsBare(fs, dir) }

// Holds is closed when the host has a replica, before that starts, and stays so.
func (h *Host) Holds() <-chan struct{} { return h.dir.Holds() }

// failedTimeout bounds each half of the end of a host that has failed.
const failedTimeout = time.Second

// Shutdown hands the local replicas' leaderships to other peers, then stops. The
// data stay in the directory. ctx bounds the handing over, not the stop.
func (h *Host) Shutdown(ctx context.Context) error {
	if !h.life.close() {
		return nil
	}
	h.DeclineLeadership()
	if !h.failed.happened() {
		h.HandOver(ctx)
		h.stop()
		return nil
	}
	return h.giveWay(ctx)
}

// giveWay ends a host that has failed: some of dragonboat's goroutines stand still, so
// nothing may wait for them for long. What is still able to goes to other peers first.
func (h *Host) giveWay(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, failedTimeout)
	defer cancel()
	done := make(chan struct{})
	go func() {
		h.HandOver(ctx)
		h.stop()
		close(done)
	}()
	select {
	case <-done:
	case <-time.After(2 * failedTimeout):
	}
	return nil
}

// stop ends the host at once, as a crash would but without losing the process.
func (h *Host) stop() {
	h.life.end()
	h.server.stop()
	h.disconnect()
	h.raft.close()
	h.life.wait()
	if err := h.tracer.Close(); err != nil {
		h.cfg.Logger.Debug("close the crash log", "error", err)
	}
}
