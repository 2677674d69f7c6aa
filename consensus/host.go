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
	*client     // reads, writes and watches shards, local or remote
	*catalog    // the local view of all shards
	*replicas   // the local replicas
	*groups     // changes the raft groups that this host leads
	*founding   // creates shards
	*recovery   // recovers shards that have lost their quorum
	*peers      // calls other peers
	*clock      // stamps transactions
	*peerClocks // measures the clock's offset from the other peers'

	cfg         Config
	life        *lifetime
	dir         *manifest.Dir
	server      *server
	reconciler  *reconciler
	assignments *assignments
}

// Open starts the host on its data directory, and restarts the replicas that the directory holds. No replica is created until Found is
// called or an assignment names this peer.
//
// Errors: ErrForeignData, ErrNewerFormat, and I/O errors.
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

// takeCrash opens the crash log, and records the fault if a replica crashed the previous process.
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
	h.recallAllFormer()
	if err := h.server.listen(); err != nil {
		return err
	}
	ctx := h.life.ctx
	h.life.begin(
		h.server.serve,
		func() { h.server.beats.run(ctx) },
		func() { h.raft.reports.run(ctx) },
	)
	h.reconciler.callRoll(ctx)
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

// DiskID returns the random ID that the data directory got when it was created, or last rolled back.
func (h *Host) DiskID() string { return h.dir.DiskID() }

// SyncStats says how long the disk takes to make the raft log durable.
type SyncStats = logstore.SyncStats

// Syncs returns the statistics of this host's disk, also while the disk stalls.
func (h *Host) Syncs() SyncStats { return h.logs.Syncs() }

// IsBare reports whether a store directory is certain to hold no replica. The directory must not be open, and need not exist. fs is as in Config.
func IsBare(fs FS, dir string) bool { return manifest.IsBare(fs, dir) }

// Holds returns a channel that is closed once the host has a replica, before that replica starts.
func (h *Host) Holds() <-chan struct{} { return h.dir.Holds() }

// failedTimeout bounds each of the two steps, handover and stop, in the shutdown of a failed host.
const failedTimeout = time.Second

// Shutdown transfers the local replicas' leaderships to other peers, then stops the host. The data stays in the directory. ctx bounds the
// transfers, not the stop.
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

// giveWay shuts down a failed host. Some of dragonboat's goroutines are blocked forever, so every wait is bounded. Leaderships that can
// still be transferred are transferred first.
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

// stop stops the host at once, like a crash but without ending the process.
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
