//go:build linux

package containerd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"time"

	"github.com/containerd/containerd/v2/core/containers"
	"github.com/containerd/containerd/v2/core/mount"
	"github.com/containerd/containerd/v2/core/snapshots"
	"github.com/containerd/containerd/v2/pkg/oci"
	"github.com/containerd/errdefs"
	"github.com/containerd/typeurl/v2"
	"golang.org/x/sync/errgroup"

	"shoal/internal/rules/protocol"
	"shoal/runtime/containerd/failure"
	"shoal/runtime/containerd/imagestore"
	"shoal/runtime/engine"
)

// Labels on the engine's snapshots and container records in containerd.
const (
	labelRoot   = "containerd.io/gc.root" // keeps a snapshot until it is removed by name
	labelPodUID = "io.kubernetes.pod.uid"
	labelName   = "io.kubernetes.container.name"
)

// creator creates containers, and removes their files and records.
type creator struct {
	*link
	table  *table
	images *imagestore.Store
	specs  *specBuilder
	shims  *shims
	lease  *lease
}

// Create implements engine.Containers.
func (m *creator) Create(ctx context.Context, spec engine.ContainerSpec) (engine.ContainerState, error) {
	id := containerID(spec.PodUID, spec.Name, spec.Attempt)
	if found := m.table.container(id); found != nil {
		return found.state(), nil
	}
	sandbox := m.table.sandbox(spec.PodUID)
	if sandbox == nil {
		return engine.ContainerState{}, fmt.Errorf("sandbox of pod %s: %w", spec.PodUID, engine.ErrNotFound)
	}
	if m.pauseExited(sandbox) {
		return engine.ContainerState{}, cmp.Or(m.lease.mayReplace(sandbox), engine.ErrSandboxDead)
	}
	ctx = m.in(ctx)
	image, err := m.images.Lookup(cmp.Or(spec.ImageID, spec.Image))
	if err != nil {
		return engine.ContainerState{}, err
	}
	target, err := m.pidTarget(spec, sandbox)
	if err != nil {
		return engine.ContainerState{}, err
	}
	signal := spec.StopSignal
	if signal == "" {
		signal = image.Config.StopSignal
	}
	c := newContainer(record{
		ID:          id,
		PodUID:      spec.PodUID,
		Name:        spec.Name,
		Attempt:     spec.Attempt,
		Labels:      maps.Clone(spec.Labels),
		Image:       spec.Image,
		ImageID:     image.ID,
		LogPath:     spec.LogPath,
		LogMaxBytes: spec.LogMaxBytes,
		LogMaxFiles: spec.LogMaxFiles,
		StopSignal:  signal,
		Stdin:       spec.Stdin,
		StdinOnce:   spec.StdinOnce,
		TTY:         spec.TTY,
		Piped:       spec.Piped,
		Unlogged:    spec.Unlogged,
		Volatile:    spec.Volatile,
		Cgroup:      sandbox.Cgroup + "/" + id,
		Runtime:     sandbox.Runtime,
		Program:     sandbox.Program,
		Shim:        m.shims.shimFor(sandbox),
		CreatedAt:   time.Now(),
		Level:       protocol.Current,
	}, m.containerDir(id))
	if _, err := parseSignal(signal); err != nil {
		return engine.ContainerState{}, fmt.Errorf("%w: %w", engine.ErrConfig, err)
	}
	input := specInput{id: id, spec: m.withIdleProcess(spec), sandbox: sandbox, image: image.Config, target: target}
	if err := m.specs.cgroups.ensure(sandbox.Cgroup, m.table.limits(sandbox)); err != nil {
		return engine.ContainerState{}, err
	}
	if err := m.makeContainer(ctx, c, image, input); err != nil {
		// Remove the partial container, so that the next attempt starts clean.
		return engine.ContainerState{}, errors.Join(failure.Engine(err), m.discard(context.WithoutCancel(ctx), c))
	}
	m.table.addContainer(c)
	state := c.state()
	state.IgnoredDevices = ignoredDevices(input)
	return state, nil
}

// pidTarget finds the process whose pid namespace is to be joined, 0 for none.
func (m *creator) pidTarget(spec engine.ContainerSpec, s *sandbox) (int, error) {
	id := spec.TargetContainerID
	if id == "" && spec.SharePID {
		id = s.PauseID
	}
	if id == "" {
		return 0, nil
	}
	c, err := m.table.find(id)
	if err != nil {
		return 0, err
	}
	if pid := c.state().PID; pid != 0 {
		return pid, nil
	}
	return 0, fmt.Errorf("container %s: %w", id, engine.ErrNotRunning)
}

// makeContainer creates the root file system, the OCI spec and the container's directory.
func (m *creator) makeContainer(ctx context.Context, c *container, image *imagestore.Image, input specInput) error {
	if err := os.MkdirAll(c.dir, 0o711); err != nil {
		return failure.Disk(err)
	}
	files := image.Files()
	prepared := false
	if files == nil {
		// Usually the image's first container.
		mounts, err := m.prepare(ctx, c.ID, image, input.sandbox)
		if err != nil {
			return err
		}
		c.mounts = mounts
		prepared = true
		if files, err = image.ReadFiles(ctx, mounts); err != nil {
			return fmt.Errorf("files of image %s: %w", c.Image, err)
		}
	}
	input.files = *files
	spec, err := m.specs.buildSpec(ctx, input)
	if err != nil {
		return err
	}
	c.User = startedAs(spec)
	var parts errgroup.Group
	if !prepared {
		parts.Go(func() (err error) {
			c.mounts, err = m.prepare(ctx, c.ID, image, input.sandbox)
			return err
		})
	}
	parts.Go(func() error { return m.recordContainer(ctx, c, input.sandbox, spec, image.Name()) })
	if err := parts.Wait(); err != nil {
		return err
	}
	if err := m.markLayer(c.mounts, c.PodUID); err != nil {
		return failure.Disk(err)
	}
	if err := fillFromImage(ctx, c.mounts, input.spec.Mounts); err != nil {
		return err
	}
	return writeJSON(c.file(recordFile), c.record)
}

// prepare creates the writable layer over an image.
func (m *creator) prepare(ctx context.Context, id string, image *imagestore.Image, s *sandbox) ([]mount.Mount, error) {
	options := append(s.layerOptions(), snapshots.WithLabels(map[string]string{labelRoot: time.Now().UTC().Format(time.RFC3339)}))
	prepare := func() ([]mount.Mount, error) { return m.snapshots.Prepare(ctx, id, image.ChainID, options...) }
	mounts, err := prepare()
	switch {
	case errdefs.IsAlreadyExists(err):
		// Left by an attempt whose peer was killed.
		if err := m.snapshots.Remove(ctx, id); err != nil {
			return nil, err
		}
		return prepare()
	case errdefs.IsNotFound(err):
		// The layers are here but not unpacked for this snapshotter.
		if err := m.images.Unpack(ctx, image); err != nil {
			return nil, err
		}
		return prepare()
	}
	return mounts, err
}

// recordContainer stores the OCI spec where the container's shim gets it from.
func (m *creator) recordContainer(ctx context.Context, c *container, s *sandbox, spec *oci.Spec, imageName string) error {
	if c.Shim != "" {
		return m.writeBundle(c.ID, spec, s.FirstID)
	}
	encoded, err := typeurl.MarshalAny(spec)
	if err != nil {
		return err
	}
	entry := containers.Container{
		ID:          c.ID,
		Labels:      map[string]string{labelPodUID: c.PodUID, labelName: c.Name},
		Image:       imageName,
		Runtime:     containers.RuntimeInfo{Name: cmp.Or(c.Runtime, "io.containerd.runc.v2")},
		Spec:        encoded,
		Snapshotter: m.config.Snapshotter,
		SnapshotKey: c.ID,
	}
	if c.Pause {
		entry.Snapshotter, entry.SnapshotKey = "", ""
	}
	_, err = m.records.Create(ctx, entry)
	if errdefs.IsAlreadyExists(err) {
		if err := m.records.Delete(ctx, c.ID); err != nil {
			return err
		}
		_, err = m.records.Create(ctx, entry)
	}
	return err
}

// discard removes the files and records of a container that has no task. It also works for a partially created container.
func (m *creator) discard(ctx context.Context, c *container) error {
	if err := m.unmountRootfs(c.ID); err != nil {
		return err
	}
	var parts errgroup.Group
	if c.Shim == "" {
		parts.Go(func() error { return failure.IgnoreNotFound(m.records.Delete(ctx, c.ID)) })
	}
	parts.Go(func() error { return failure.IgnoreNotFound(m.snapshots.Remove(ctx, c.ID)) })
	parts.Go(func() error { return os.RemoveAll(m.bundleDir(c.ID)) })
	if err := parts.Wait(); err != nil {
		return failure.Engine(err)
	}
	return os.RemoveAll(c.dir)
}
