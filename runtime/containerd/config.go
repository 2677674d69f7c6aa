//go:build linux

package containerd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"path/filepath"

	"shoal/internal/mounts"
	"shoal/runtime/containerd/registries"
)

// Config says how to open an Engine.
type Config struct {
	// Socket of containerd; absolute. Daemon.Socket for the embedded one.
	Socket string
	// StateDir is the Engine's own directory, absolute and short (sockets lie in
	// it), lost at a reboot. Two engines never share one. StateDir(dataDir) gives a good one.
	StateDir string
	// Shim and Runtime are the paths of peer-shim and peer-runc; see embedded.Find.
	Shim, Runtime string
	// SystemShim runs containers by the shim and runc that the system's
	// containerd brings, as older ones must: their shim protocol differs.
	SystemShim bool
	// Namespace inside containerd; default "shoal". Peers that share a system's
	// containerd need one each.
	Namespace string
	// CgroupRoot is the cgroup above all pods, for instance "/shoal/<peer>/pods".
	CgroupRoot string
	// Lease says that Renewed will be called: containers of pods that must not run
	// twice (SandboxSpec.Identity) start only while the lease is young, and are
	// fenced by the daemon's watchdog when it is not. See package fence.
	Lease bool
	// PodPids bounds the processes and threads of each pod; 0 is no limit.
	PodPids int64
	// Snapshotter is "overlayfs" unless said otherwise.
	Snapshotter string
	// Neighbours opens a layer that another node has; see imagestore.Config.
	Neighbours func(ctx context.Context, digest string) (io.ReadCloser, error)
	// Registries say how registries are reached.
	Registries registries.Dirs
	// Mounts keeps those of the pods where they are; optional.
	Mounts *mounts.Holder
	Logger *slog.Logger
}

func (c *Config) complete() error {
	for name, path := range map[string]string{"Socket": c.Socket, "StateDir": c.StateDir, "Shim": c.Shim, "Runtime": c.Runtime} {
		if !filepath.IsAbs(path) {
			return fmt.Errorf("containerd: %s must be an absolute path, got %q", name, path)
		}
	}
	if len(c.StateDir) > maxStateDir {
		return fmt.Errorf("containerd: state directory %q is longer than %d characters: sockets in it could not be opened", c.StateDir, maxStateDir)
	}
	if !filepath.IsAbs(c.CgroupRoot) || c.CgroupRoot == "/" {
		return errors.New("containerd: CgroupRoot must be absolute and not the root")
	}
	if c.Namespace == "" {
		c.Namespace = "shoal"
	}
	if c.Snapshotter == "" {
		c.Snapshotter = "overlayfs"
	}
	if c.Logger == nil {
		c.Logger = slog.Default()
	}
	return nil
}
