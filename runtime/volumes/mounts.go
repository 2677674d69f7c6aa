package volumes

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	securejoin "github.com/cyphar/filepath-securejoin/pathrs-lite"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"shoal/internal/rules/annotations"
	"shoal/runtime/engine"
	"shoal/runtime/plan"
	"shoal/runtime/safefile"
)

// subPathDir holds the bind mounts of subPaths, in the pod's directory on disk. No volume can have this name.
const subPathDir = ".subpaths"

// Mounts implements engine.Volumes.
func (m *Manager) Mounts(ctx context.Context, pod *corev1.Pod, c *corev1.Container, env []engine.EnvVar) ([]engine.Mount, []engine.Device, error) {
	sources, err := m.sourcesFor(ctx, pod, c)
	if err == nil {
		err = m.sync(ctx, pod, sources)
	}
	if err != nil {
		return nil, nil, err
	}
	var mounts []engine.Mount
	fresh, _ := annotations.TmpfsVolumes(pod.Annotations, &pod.Spec) // the API has warned
	for i := range c.VolumeMounts {
		vm := &c.VolumeMounts[i]
		s, have := sources[vm.Name]
		if !have || s.block {
			return nil, nil, fmt.Errorf("volumeMount %q: the pod has no such volume with a file system", vm.Name)
		}
		if options := fresh[vm.Name]; options != nil {
			mounts = append(mounts, tmpfsMount(pod, vm, options))
			continue
		}
		path, err := m.mountPath(pod.UID, c.Name, i, s, vm, env)
		if err != nil {
			return nil, nil, fmt.Errorf("failed to prepare subPath for volumeMount %q of container %q: %w", vm.Name, c.Name, err)
		}
		mounts = append(mounts, engine.Mount{
			HostPath: path, ContainerPath: vm.MountPath, ReadOnly: vm.ReadOnly || s.readOnly,
			RecursiveReadOnly: recursive(vm), Propagation: propagation(vm), Seed: !s.readOnly && annotations.Seeds(pod, vm.Name),
		})
	}
	var devices []engine.Device
	for _, vd := range c.VolumeDevices {
		s, have := sources[vd.Name]
		if !have || !s.block {
			return nil, nil, fmt.Errorf("volumeDevice %q: the pod has no such block volume", vd.Name)
		}
		permissions := "rwm"
		if s.readOnly {
			permissions = "r"
		}
		devices = append(devices, engine.Device{HostPath: s.path, ContainerPath: vd.DevicePath, Permissions: permissions})
	}
	return mounts, devices, nil
}

// sourcesFor returns the pod's prepared volumes. It prepares them again if c, such as an ephemeral container, is the first to use
// one.
func (m *Manager) sourcesFor(ctx context.Context, pod *corev1.Pod, c *corev1.Container) (map[string]source, error) {
	read := func() (map[string]source, bool) {
		m.mu.Lock()
		defer m.mu.Unlock()
		sources, prepared := m.pods[pod.UID]
		return sources, prepared
	}
	sources, prepared := read()
	if !prepared && len(c.VolumeMounts)+len(c.VolumeDevices) > 0 {
		return nil, errors.New("the pod's volumes are not prepared")
	}
	for i := range c.VolumeMounts {
		s, have := sources[c.VolumeMounts[i].Name]
		if s.lost != nil && IsLost(s.path) { // lost after the pod has started
			return nil, s.lost
		}
		if !have {
			_, err := m.Prepare(ctx, pod)
			sources, _ = read()
			return sources, err
		}
	}
	return sources, nil
}

func recursive(vm *corev1.VolumeMount) bool {
	return vm.ReadOnly && vm.RecursiveReadOnly != nil && *vm.RecursiveReadOnly != corev1.RecursiveReadOnlyDisabled
}

func propagation(vm *corev1.VolumeMount) string {
	if vm.MountPropagation == nil {
		return "private"
	}
	switch *vm.MountPropagation {
	case corev1.MountPropagationHostToContainer:
		return "rslave"
	case corev1.MountPropagationBidirectional:
		return "rshared"
	}
	return "private"
}

// mountPath is the host path to mount: the volume's, or a bind mount of the subPath in it.
func (m *Manager) mountPath(uid types.UID, container string, index int, s source, vm *corev1.VolumeMount, env []engine.EnvVar) (string, error) {
	sub := vm.SubPath
	if vm.SubPathExpr != "" {
		var err error
		if sub, err = expandStrict(vm.SubPathExpr, env); err != nil {
			return "", err
		}
	}
	if sub == "" {
		return s.path, nil
	}
	if filepath.IsAbs(sub) || slices.Contains(strings.Split(sub, "/"), "..") {
		return "", fmt.Errorf("%q must be relative, and no part of it may be \"..\"", sub)
	}
	f, err := openSubPath(s.path, sub, s.readOnly)
	if err != nil {
		return "", err
	}
	defer f.Close()
	target := filepath.Join(m.diskRoot(), string(uid), subPathDir, container, strconv.Itoa(index))
	return target, bindFile(f, target)
}

// File implements engine.Volumes.
func (m *Manager) File(pod *corev1.Pod, volume, path string) (io.ReadCloser, error) {
	m.mu.Lock()
	s, have := m.pods[pod.UID][volume]
	m.mu.Unlock()
	if !have || s.block {
		return nil, fmt.Errorf("cannot find the volume %q", volume)
	}
	return safefile.Open(s.path, path)
}

// openSubPath opens a path inside a volume. A symbolic link that a container has created cannot lead out of the volume; one that
// would is an error. A missing path is created as a directory, with the mode of the volume's root.
func openSubPath(root, sub string, readOnly bool) (*os.File, error) {
	if err := staysWithin(root, sub); err != nil {
		return nil, err
	}
	f, err := securejoin.OpenInRoot(root, sub)
	if err == nil || !errors.Is(err, fs.ErrNotExist) || readOnly {
		return f, err
	}
	info, err := os.Stat(root)
	if err != nil {
		return nil, err
	}
	dir, err := os.Open(root)
	if err != nil {
		return nil, err
	}
	defer dir.Close()
	made, err := securejoin.MkdirAllHandle(dir, sub, info.Mode().Perm())
	if err != nil {
		return nil, err
	}
	return made, made.Chmod(info.Mode())
}

// staysWithin rejects a path whose symbolic links lead out of a volume. Links can change at any time, so the caller must still open
// the path with a confined lookup.
func staysWithin(root, sub string) error {
	if info, err := os.Stat(root); err != nil || !info.IsDir() {
		return err
	}
	dir, err := os.OpenRoot(root)
	if err != nil {
		return err
	}
	defer dir.Close()
	if _, err := dir.Stat(sub); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// expandStrict is plan.Expand that refuses names it does not know.
func expandStrict(expr string, env []engine.EnvVar) (string, error) {
	values := make(map[string]string, len(env))
	for _, v := range env {
		values[v.Name] = v.Value
	}
	out := plan.Expand(expr, values)
	if strings.Contains(out, "$(") {
		return "", fmt.Errorf("subPathExpr %q names a variable that is not set", expr)
	}
	return out, nil
}
