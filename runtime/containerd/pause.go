//go:build linux

package containerd

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/containerd/containerd/v2/pkg/oci"
	"github.com/opencontainers/runtime-spec/specs-go"

	"shoal/internal/podexec"
	"shoal/internal/rules/protocol"
	"shoal/runtime/containerd/failure"
	"shoal/runtime/engine"
)

// pauseName is no valid name of a pod's container, so it cannot clash.
const pauseName = "POD"

// startPause starts PID 1 of a pod's shared pid namespace, which reaps the containers' orphans. Its root file system is a directory
// that contains only the engine's static binary.
func (sb *sandboxes) startPause(ctx context.Context, s *sandbox) error {
	id := containerID(s.PodUID, pauseName, 0)
	root := filepath.Join(s.dir, "pause")
	if err := os.MkdirAll(root, 0o711); err != nil {
		return failure.Disk(err)
	}
	// The pod's root user creates the mount points.
	if err := os.Chown(root, int(s.FirstID), int(s.FirstID)); err != nil {
		return err
	}
	c := newContainer(record{
		ID:        id,
		PodUID:    s.PodUID,
		Name:      pauseName,
		Cgroup:    s.Cgroup + "/" + id,
		CreatedAt: time.Now(),
		Level:     protocol.Current,
		Pause:     true,
		Runtime:   s.Runtime,
		Shim:      sb.shims.shimFor(s),
	}, sb.containerDir(id))
	if err := os.MkdirAll(c.dir, 0o711); err != nil {
		return failure.Disk(err)
	}
	spec, err := sb.pauseSpec(ctx, c, s, root)
	if err != nil {
		return err
	}
	if err := sb.creator.recordContainer(ctx, c, s, spec, ""); err != nil {
		return err
	}
	if err := writeJSON(c.file(recordFile), c.record); err != nil {
		return err
	}
	sb.table.addContainer(c)
	s.PauseID = id
	_, err = sb.runner.Start(ctx, id)
	return err
}

func (sb *sandboxes) pauseSpec(ctx context.Context, c *container, s *sandbox, root string) (*oci.Spec, error) {
	input := specInput{
		id:      c.ID,
		sandbox: s,
		pause:   true,
		spec: engine.ContainerSpec{
			PodUID:   s.PodUID,
			Command:  []string{"/pause", "pause"},
			Mounts:   []engine.Mount{{HostPath: sb.config.Runtime, ContainerPath: "/pause", ReadOnly: true}},
			Security: engine.Security{NoNewPrivileges: true, DropCaps: []string{"ALL"}},
		},
	}
	spec, err := sb.specs.buildSpec(ctx, input)
	if err != nil {
		return nil, err
	}
	spec.Root = &specs.Root{Path: root}
	return spec, nil
}

// idlePath is below /dev, so that it hides no file of the image and needs no writable root.
const idlePath = "/dev/.idle"

// withIdleProcess replaces the command podexec.Idle by the pause process. Without capabilities, the container cannot remount the node's binary.
func (m *creator) withIdleProcess(spec engine.ContainerSpec) engine.ContainerSpec {
	if !slices.Equal(spec.Command, []string{podexec.Idle}) {
		return spec
	}
	spec.Command = []string{idlePath, "pause"}
	spec.Args = nil
	spec.Mounts = append(slices.Clip(spec.Mounts), engine.Mount{HostPath: m.config.Runtime, ContainerPath: idlePath, ReadOnly: true})
	spec.Security.Privileged = false
	spec.Security.NoNewPrivileges = true
	spec.Security.AddCaps = nil
	spec.Security.DropCaps = []string{"ALL"}
	return spec
}

// pauseExited reports whether a sandbox had a pause process that is gone or exiting.
func (m *creator) pauseExited(s *sandbox) bool {
	if s.PauseID == "" {
		return false
	}
	c := m.table.container(s.PauseID)
	if c == nil {
		return true
	}
	state := c.state() // read once, because an exit clears the PID
	if state.Status == engine.StatusExited {
		return true
	}
	if state.PID == 0 || s.Runtime != "" {
		return false
	}
	// PID 1 is reaped after the rest of its namespace, so the containers' exits are known before its own. It has left its mount namespace by then.
	link := fmt.Sprintf("/proc/%d/ns/mnt", state.PID)
	_, err := os.Readlink(link)
	if errors.Is(err, fs.ErrPermission) { // the kernel's error if the process is reaped during the call
		_, err = os.Readlink(link)
	}
	return errors.Is(err, fs.ErrNotExist)
}

// removePause stops and removes a sandbox's pause process.
func (sb *sandboxes) removePause(ctx context.Context, s *sandbox) error {
	err := sb.runner.Remove(ctx, s.PauseID)
	if err != nil && !errors.Is(err, engine.ErrNotFound) {
		return fmt.Errorf("pause process: %w", err)
	}
	return nil
}
