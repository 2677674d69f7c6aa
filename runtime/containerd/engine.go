//go:build linux

package containerd

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"shoal/runtime/containerd/failure"
	"shoal/runtime/containerd/imagestore"
	"shoal/runtime/engine"
)

// Engine implements engine.Engine on one containerd. It embeds one component for each duty, and gets its methods from them.
type Engine struct {
	*link             // the connection to containerd
	*imagestore.Store // images
	*table            // the sandboxes and containers in memory
	*resources        // sets cgroup limits and reads usage
	*lease            // decides whether pods with an identity may run
	*shims            // the parent processes of containers
	*creator          // creates containers
	*runner           // starts, stops and removes containers
	*sandboxes        // creates and removes sandboxes
	*streams          // exec, attach and port-forward
	*exits            // detects and reports container exits

	cgroups *cgroupTree
	cached  atomic.Pointer[daemonInfo]
}

var _ engine.Engine = (*Engine)(nil)

// Open connects to containerd, adopts the pods of an earlier process, removes orphans and starts to follow events. It fails with
// engine.ErrUnavailable if containerd is unreachable.
func Open(ctx context.Context, config Config) (*Engine, error) {
	if err := config.complete(); err != nil {
		return nil, err
	}
	cgroups, err := openCgroups(config.CgroupRoot)
	if err != nil {
		return nil, err
	}
	oomMin, err := lowestOOMScore()
	if err != nil {
		return nil, err
	}
	if oomMin > -1000 {
		config.Logger.Info("CAP_SYS_RESOURCE is missing: containers' oom_score_adj is raised where it would be lower", "minimum", oomMin)
	}
	updateAppArmor(ctx, config.Logger)
	if err := makeDirs(config); err != nil {
		return nil, err
	}
	lease, err := openLease(config, cgroups)
	if err != nil {
		return nil, err
	}
	l, err := connect(config)
	if err != nil {
		return nil, err
	}
	shims := newShims(l, cgroups)
	e, err := build(l.in(ctx), shims, lease, &specBuilder{cgroups: cgroups, oomMin: oomMin})
	if err != nil {
		return nil, errors.Join(err, shims.close(), l.client.Close())
	}
	if err := e.adopt(l.in(ctx)); err != nil {
		return nil, errors.Join(err, e.Close())
	}
	e.background(e.follow)
	return e, nil
}

// build wires up the engine's components in the order of their dependencies.
func build(ctx context.Context, shims *shims, lease *lease, specs *specBuilder) (*Engine, error) {
	l, cgroups := shims.link, shims.cgroups
	table := &table{sandboxes: map[string]*sandbox{}, containers: map[string]*container{}}
	resources := &resources{link: l, table: table, cgroups: cgroups, shims: shims}
	images, err := imagestore.Open(ctx, imagestore.Config{
		Client: l.client, Namespace: l.config.Namespace, Snapshotter: l.config.Snapshotter, Registries: l.config.Registries,
		StateDir: l.config.StateDir, Neighbours: l.config.Neighbours, Logger: l.logger,
	})
	if err != nil {
		return nil, fmt.Errorf("images: %w", failure.Engine(err))
	}
	creator := &creator{link: l, table: table, images: images, specs: specs, shims: shims, lease: lease}
	runner := &runner{link: l, table: table, lease: lease, shims: shims, creator: creator}
	exits := &exits{link: l, table: table, runner: runner, events: make(chan engine.Event, eventBuffer)}
	exits.open, exits.cancel = context.WithCancel(context.WithoutCancel(ctx))
	runner.watch = exits.watchShared
	streams := &streams{link: l, table: table, shims: shims, spawn: exits.background}
	runner.pipe = streams.readPiped
	return &Engine{
		link: l, Store: images, table: table, resources: resources, lease: lease, shims: shims, creator: creator, runner: runner, cgroups: cgroups,
		sandboxes: &sandboxes{
			link: l, table: table, cgroups: cgroups, resources: resources, lease: lease, shims: shims,
			images: images, specs: specs, creator: creator, runner: runner,
		},
		streams: streams,
		exits:   exits,
	}, nil
}

// Close disconnects from containerd. Containers keep running.
func (e *Engine) Close() error {
	e.stopBackground()
	e.lease.close()
	return errors.Join(e.shims.close(), e.client.Close())
}

// infoTTL is how long Info caches containerd's response. The node's health check runs less often than that, so it still reaches
// containerd; the cache serves the other callers, which only need the image directory.
const infoTTL = 8 * time.Second

// daemonInfo is containerd's cached version and snapshot directory.
type daemonInfo struct {
	version, root string
	at            time.Time
}

// Info implements engine.Engine. It fails while containerd does not respond, or a shim has not for a long time.
func (e *Engine) Info(ctx context.Context) (engine.Info, error) {
	if err := e.checkShims(e.background); err != nil {
		return engine.Info{}, err
	}
	cached := e.cached.Load()
	if cached == nil || time.Since(cached.at) >= infoTTL {
		ctx, cancel := context.WithTimeout(e.in(ctx), 5*time.Second)
		defer cancel()
		version, err := e.client.Version(ctx)
		if err != nil {
			return engine.Info{}, failure.Engine(err)
		}
		root, err := imagestore.PluginRoot(ctx, e.client, "io.containerd.snapshotter.v1", e.config.Snapshotter)
		if err != nil {
			return engine.Info{}, failure.Engine(err)
		}
		cached = &daemonInfo{version: version.Version, root: root, at: time.Now()}
		e.cached.Store(cached)
	}
	return engine.Info{Name: "containerd", Version: cached.version, ImageRoot: cached.root, ImageBytes: e.ImageBytes()}, nil
}
