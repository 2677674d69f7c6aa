//go:build linux

// Package daemon is containerd, reduced to what an Engine uses: no CRI, image transfer, metrics or NRI. It is a separate process, so it outlives the
// peer and its memory is accounted separately. For that reason it also hosts the fencing watchdog and the socket holder.
package daemon

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"log/slog"
	"os"
	"os/signal"
	"path/filepath"
	"runtime/debug"
	"sync"
	"time"

	_ "github.com/containerd/containerd/api/types/runc/options" // the runtime's options are decoded here
	"github.com/containerd/containerd/v2/cmd/containerd/server"
	"github.com/containerd/containerd/v2/cmd/containerd/server/config"
	"github.com/containerd/containerd/v2/core/mount"
	// Importing a plugin registers it.
	_ "github.com/containerd/containerd/v2/core/runtime/v2"
	_ "github.com/containerd/containerd/v2/plugins/content/local/plugin"
	_ "github.com/containerd/containerd/v2/plugins/diff/walking/plugin"
	_ "github.com/containerd/containerd/v2/plugins/events"
	_ "github.com/containerd/containerd/v2/plugins/gc"
	_ "github.com/containerd/containerd/v2/plugins/leases"
	_ "github.com/containerd/containerd/v2/plugins/metadata"
	_ "github.com/containerd/containerd/v2/plugins/mount"
	_ "github.com/containerd/containerd/v2/plugins/server/grpc"
	_ "github.com/containerd/containerd/v2/plugins/server/ttrpc"
	_ "github.com/containerd/containerd/v2/plugins/services/containers"
	_ "github.com/containerd/containerd/v2/plugins/services/content"
	_ "github.com/containerd/containerd/v2/plugins/services/diff"
	_ "github.com/containerd/containerd/v2/plugins/services/events"
	_ "github.com/containerd/containerd/v2/plugins/services/healthcheck"
	_ "github.com/containerd/containerd/v2/plugins/services/images"
	_ "github.com/containerd/containerd/v2/plugins/services/introspection"
	_ "github.com/containerd/containerd/v2/plugins/services/leases"
	_ "github.com/containerd/containerd/v2/plugins/services/namespaces"
	_ "github.com/containerd/containerd/v2/plugins/services/sandbox"
	_ "github.com/containerd/containerd/v2/plugins/services/snapshots"
	_ "github.com/containerd/containerd/v2/plugins/services/tasks"
	_ "github.com/containerd/containerd/v2/plugins/services/version"
	_ "github.com/containerd/containerd/v2/plugins/services/warning"
	_ "github.com/containerd/containerd/v2/plugins/snapshots/native/plugin"
	_ "github.com/containerd/containerd/v2/plugins/snapshots/overlay/plugin"
	"github.com/containerd/log"
	"golang.org/x/sys/unix"

	"shoal/internal/memtrim"
	"shoal/runtime/containerd/fence"
)

// gcPercent makes the collector run at a quarter more than the live heap. The
// daemon allocates little; its idle memory counts.
const gcPercent = 25

// settled is the time after which the daemon has finished the work for its peer's startup.
const settled = 10 * time.Second

// StandIn stands in for the peer with these directories until ctx ends.
type StandIn func(ctx context.Context, stateDir, dataDir string) error

// Main runs the daemon until SIGTERM or SIGINT. The containers it started keep running; a later daemon with the
// same directories adopts them.
func Main(args []string, standIn StandIn) error {
	flags := flag.NewFlagSet("containerd", flag.ContinueOnError)
	root := flags.String("root", "", "directory of images, snapshots and metadata")
	state := flags.String("state", "", "directory of what is lost at a reboot")
	socket := flags.String("address", "", "socket to listen on")
	shims := flags.String("shim-sockets", "", "directory of the shims' sockets")
	fenceDir := flags.String("fence", "", "state directory of the peer whose pods to fence when it falls silent; empty for none")
	fenceAfter := flags.Duration("fence-after", fence.KillAfter, "age of its last renewal at which they are frozen or killed")
	dataDir := flags.String("data-dir", "", "data directory of the peer, if it is stood in for while it is away")
	flags.String("root-dir", "", "the kubelet's directory, for those who look for it in this command line")
	level := flags.String("log-level", "warn", "debug, info, warn or error")
	if err := flags.Parse(args); err != nil {
		return err
	}
	for name, value := range map[string]string{"root": *root, "state": *state, "address": *socket, "shim-sockets": *shims} {
		if !filepath.IsAbs(value) {
			return fmt.Errorf("--%s must be an absolute path, got %q", name, value)
		}
	}
	if err := log.SetLevel(*level); err != nil {
		return err
	}
	debug.SetGCPercent(gcPercent)
	ctx, stop := signal.NotifyContext(context.Background(), unix.SIGTERM, unix.SIGINT)
	defer stop()
	if *fenceDir != "" {
		watchdog := fence.Watchdog{Dir: fence.Dir(*fenceDir), KillAfter: *fenceAfter}
		// Started before containerd, and without waiting for it, because containerd may hang, even at startup.
		go func() {
			if err := watchdog.Run(ctx); err != nil {
				slog.Error("the fencing watchdog is not running", "error", err)
			}
		}()
	}
	if *fenceDir != "" && *dataDir != "" {
		var standing sync.WaitGroup
		defer standing.Wait() // it has interfaces and sockets to close
		defer stop()
		standing.Go(func() {
			if err := standIn(ctx, *fenceDir, *dataDir); err != nil {
				slog.Error("no process holds the peer's sockets while it restarts", "error", err)
			}
		})
	}
	return serve(ctx, newConfig(*root, *state, *socket, *shims))
}

// newConfig returns the equivalent of a config.toml.
func newConfig(root, state, socket, shims string) *config.Config {
	return &config.Config{
		Version: 4,
		Root:    root,
		State:   state,
		RequiredPlugins: []string{
			"io.containerd.runtime.v2.task", "io.containerd.shim.v1.manager", "io.containerd.metadata.v1.bolt",
			"io.containerd.gc.v1.scheduler", "io.containerd.server.v1.grpc", "io.containerd.server.v1.ttrpc",
		},
		Plugins: map[string]any{
			"io.containerd.server.v1.grpc":   map[string]any{"address": socket},
			"io.containerd.server.v1.ttrpc":  map[string]any{"address": socket + ".ttrpc"},
			"io.containerd.shim.v1.manager":  map[string]any{"socket_dir": shims},
			"io.containerd.gc.v1.scheduler":  scheduler,
			"io.containerd.metadata.v1.bolt": map[string]any{"content_sharing_policy": "shared"},
		},
	}
}

// scheduler collects garbage a second after a deletion. By default it would check for garbage four times a second. The share of time that
// it may use makes that every ten seconds.
var scheduler = map[string]any{"startup_delay": "5s", "schedule_delay": "1s", "deletion_threshold": 1, "pause_threshold": 0.0005}

func serve(ctx context.Context, config *config.Config) error {
	signal.Ignore(unix.SIGPIPE) // the peer that reads our log may be gone
	// Under nohup, the shims of other runtimes would pass the ignored SIGHUP on to their containers. A handled signal is not inherited.
	signal.Notify(make(chan os.Signal, 1), unix.SIGHUP)

	if err := server.CreateTopLevelDirectories(config); err != nil {
		return err
	}
	if err := mount.SetTempMountLocation(filepath.Join(config.Root, "tmpmounts")); err != nil {
		return fmt.Errorf("temporary mounts: %w", err)
	}
	// Mounts of a killed predecessor.
	warnings, err := mount.CleanupTempMounts(0)
	if err = errors.Join(append(warnings, err)...); err != nil {
		slog.Warn("temporary mounts of an earlier run stay", "error", err)
	}
	// New blocks in the database's lock while another daemon owns the directory;
	// a signal must still end this one.
	type result struct {
		server *server.Server
		err    error
	}
	made := make(chan result, 1)
	go func() {
		s, err := server.New(ctx, config)
		made <- result{s, err}
	}()
	var s *server.Server
	select {
	case <-ctx.Done():
		return ctx.Err()
	case r := <-made:
		if r.err != nil {
			return r.err
		}
		s = r.server
	}
	if err := s.Start(ctx); err != nil {
		return err
	}
	s.Wait()
	debug.FreeOSMemory() // releases the startup's memory
	select {
	case <-ctx.Done():
	case <-time.After(settled):
		debug.FreeOSMemory()
		_ = memtrim.ForgetProgram() // on failure the pages stay resident
		<-ctx.Done()
	}
	s.Stop()
	_ = os.Stdout.Sync()
	return nil
}
