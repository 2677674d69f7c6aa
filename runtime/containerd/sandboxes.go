//go:build linux

package containerd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path"
	"path/filepath"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"shoal/internal/rules/protocol"
	"shoal/runtime/containerd/failure"
	"shoal/runtime/containerd/imagestore"
	"shoal/runtime/engine"
)

// shmDir is where a pod's shared /dev/shm is mounted, in the sandbox's directory.
const shmDir = "shm"

// sandboxes creates and removes pod sandboxes.
type sandboxes struct {
	*link
	table     *table
	cgroups   *cgroupTree
	resources *resources
	lease     *lease
	shims     *shims
	images    *imagestore.Store
	specs     *specBuilder
	creator   *creator
	runner    *runner
	ids       idRanges
}

// CreateSandbox implements engine.Sandboxes.
func (sb *sandboxes) CreateSandbox(ctx context.Context, spec engine.SandboxSpec) (engine.Sandbox, error) {
	if spec.PodUID == "" || filepath.Base(spec.PodUID) != spec.PodUID {
		return engine.Sandbox{}, fmt.Errorf("%w: pod UID %q", engine.ErrConfig, spec.PodUID)
	}
	if found := sb.table.sandbox(spec.PodUID); found != nil {
		return found.Sandbox, nil
	}
	handler, err := findHandler(spec.Handler)
	if err != nil {
		return engine.Sandbox{}, err
	}
	if spec.UserNamespace {
		if err := sb.checkUserNamespaces(sb.in(ctx), spec.Handler); err != nil {
			return engine.Sandbox{}, failure.Engine(err)
		}
	}
	spec.Resources.PidsLimit = cmp.Or(spec.Resources.PidsLimit, sb.config.PodPids)
	s := &sandbox{
		Sandbox: engine.Sandbox{
			PodUID:    spec.PodUID,
			Namespace: spec.Namespace,
			Name:      spec.Name,
			Labels:    maps.Clone(spec.Labels),
			CreatedAt: time.Now(),
		},
		Level:       protocol.Current,
		HostNetwork: spec.HostNetwork,
		HostIPC:     spec.HostIPC,
		SharedPID:   spec.ShareProcessNamespace && !spec.HostPID,
		Identity:    spec.Identity,
		Cgroup:      path.Join(sb.cgroups.root, path.Clean("/"+spec.CgroupParent)),
		Runtime:     handler.shim,
		Program:     handler.program,
		dir:         sb.sandboxDir(spec.PodUID),
		Limits:      spec.Resources,
	}
	if spec.UserNamespace {
		if s.FirstID, err = sb.ids.take(spec.PodUID); err != nil {
			return engine.Sandbox{}, err
		}
	}
	if s.Cgroup == sb.cgroups.root {
		s.Cgroup = path.Join(sb.cgroups.root, "pod"+spec.PodUID)
	}
	if !spec.HostNetwork {
		s.NetNS = filepath.Join(s.dir, pinNet)
	}
	if err := sb.makeSandbox(sb.in(ctx), s, spec); err != nil {
		// Remove the partial sandbox, so that the next attempt starts clean. Report cleanup errors too.
		return engine.Sandbox{}, errors.Join(failure.Engine(err), sb.destroySandbox(sb.in(context.WithoutCancel(ctx)), s))
	}
	sb.table.addSandbox(s)
	sb.resources.weigh()
	_ = sb.resources.applyPodsLimit() // the first pod has created the root; the next LimitPods reports errors
	return s.Sandbox, nil
}

// makeSandbox creates the parts of a sandbox, the independent ones concurrently.
func (sb *sandboxes) makeSandbox(ctx context.Context, s *sandbox, spec engine.SandboxSpec) error {
	if err := os.MkdirAll(s.dir, 0o711); err != nil {
		return failure.Disk(err)
	}
	if s.Identity {
		if err := sb.lease.fence.Add(sb.lease.fenced(s)); err != nil {
			return failure.Disk(err)
		}
	}
	var parts errgroup.Group
	parts.Go(func() error { return pinNamespaces(s.dir, spec, s.FirstID) })
	if sb.shims.shimFor(s) != "" {
		parts.Go(func() error {
			sb.shims.prestart()
			return nil
		})
	}
	parts.Go(func() error {
		if err := sb.cgroups.limit(s.Cgroup, spec.Resources); err != nil {
			return err
		}
		if spec.HostIPC {
			return nil
		}
		return mountShm(filepath.Join(s.dir, shmDir))
	})
	if err := cmp.Or(parts.Wait(), sb.config.Mounts.Keep(s.mounts()...)); err != nil { // after a failure, Keep only misses the mounts
		return err
	}
	if s.SharedPID || s.Runtime != "" {
		if err := sb.startPause(ctx, s); err != nil {
			return fmt.Errorf("pause process: %w", err)
		}
	}
	return writeJSON(filepath.Join(s.dir, sandboxFile), s)
}

func mountShm(dir string) error {
	if err := os.MkdirAll(dir, 0o711); err != nil {
		return failure.Disk(err)
	}
	options := fmt.Sprintf("mode=1777,size=%d", engine.ShmSize)
	if err := unix.Mount("shm", dir, "tmpfs", unix.MS_NOSUID|unix.MS_NODEV|unix.MS_NOEXEC, options); err != nil {
		return fmt.Errorf("mount /dev/shm: %w", err)
	}
	return nil
}

// RemoveSandbox implements engine.Sandboxes.
func (sb *sandboxes) RemoveSandbox(ctx context.Context, podUID string) error {
	s := sb.table.sandbox(podUID)
	if s == nil {
		return nil
	}
	if err := sb.lease.fence.KillIfFrozen(sb.lease.fenced(s)); err != nil {
		return fmt.Errorf("kill frozen pod: %w", err)
	}
	if err := sb.removeContainers(ctx, podUID); err != nil {
		return err
	}
	if err := sb.destroySandbox(sb.in(ctx), s); err != nil {
		return failure.Engine(err)
	}
	sb.table.dropSandbox(podUID)
	sb.resources.weigh()
	return nil
}

// removeContainers removes all containers of a pod at once.
func (sb *sandboxes) removeContainers(ctx context.Context, podUID string) error {
	var all errgroup.Group
	_, containers := sb.table.all()
	for _, c := range containers {
		if c.PodUID == podUID {
			all.Go(func() error { return sb.runner.Remove(ctx, c.ID) })
		}
	}
	return all.Wait()
}

// destroySandbox removes a sandbox whose containers are gone. It can be retried, and also works for a partially created sandbox.
func (sb *sandboxes) destroySandbox(ctx context.Context, s *sandbox) error {
	if s.PauseID != "" {
		if err := sb.removePause(ctx, s); err != nil {
			return err
		}
	}
	if err := sb.cgroups.remove(s.Cgroup); err != nil {
		return err
	}
	if err := sb.lease.fence.Remove(s.PodUID); err != nil {
		return err
	}
	var failed []error
	if err := sb.unmountImages(ctx, s); err != nil {
		return err
	}
	sb.config.Mounts.Release(s.dir)
	for _, name := range []string{pinNet, pinIPC, pinUTS, pinUser, shmDir} {
		failed = append(failed, unpin(filepath.Join(s.dir, name)))
	}
	if err := errors.Join(failed...); err != nil {
		return err
	}
	if err := os.RemoveAll(s.dir); err != nil {
		return err
	}
	sb.ids.free(s.FirstID)
	return nil
}

// removeDecoys removes the decoy sandboxes. A decoy is an empty directory among the sandboxes, with a link to a shim's socket.
//
// For 0.7: it creates a decoy for each shim. It needs none after a rollback.
func (sb *sandboxes) removeDecoys() error {
	decoys, err := filepath.Glob(sb.sandboxDir(".shim-*"))
	if len(decoys) == 0 {
		return err
	}
	dir := filepath.Join(sb.config.StateDir, "s") // containerd keeps the sockets of third-party shims here too
	entries, _ := os.ReadDir(dir)                 // if it is missing, so are the links
	for _, entry := range entries {
		if entry.Type() == fs.ModeSymlink {
			err = errors.Join(err, removeIfThere(filepath.Join(dir, entry.Name())))
		}
	}
	for _, decoy := range decoys {
		err = errors.Join(err, removeIfThere(decoy))
	}
	return err
}

// loadSandboxes adopts the sandboxes of an earlier process, and destroys the incomplete ones.
func (sb *sandboxes) loadSandboxes(ctx context.Context) error {
	entries, err := os.ReadDir(sb.sandboxDir(""))
	if err != nil {
		return err
	}
	for _, entry := range entries {
		s := &sandbox{dir: sb.sandboxDir(entry.Name())}
		s.PodUID = entry.Name()
		err := readJSON(filepath.Join(s.dir, sandboxFile), s)
		if err == nil && s.intact() {
			sb.table.addSandbox(s)
			sb.ids.note(s.FirstID)
			if err := sb.config.Mounts.Keep(s.mounts()...); err != nil {
				sb.logger.Warn("a pod's mounts will not be restored if another process unmounts them", "pod", s.PodUID, "error", err)
			}
			continue
		}
		sb.logger.Info("sandbox is incomplete, removing it", "pod", s.PodUID, "error", err)
		if s.Cgroup == "" {
			s.Cgroup = path.Join(sb.cgroups.root, "pod"+s.PodUID)
		}
		if err := sb.destroySandbox(ctx, s); err != nil {
			return fmt.Errorf("remove the rest of sandbox %s: %w", s.PodUID, err)
		}
	}
	return nil
}
