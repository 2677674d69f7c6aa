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
	"strings"
	"time"

	"github.com/containerd/containerd/v2/core/mount"
	"github.com/containerd/containerd/v2/core/snapshots"
	continuityfs "github.com/containerd/continuity/fs"
	"github.com/containerd/errdefs"
	"github.com/moby/sys/mountinfo"

	"shoal/runtime/containerd/failure"
	"shoal/runtime/engine"
	"shoal/runtime/seed"
)

// fillFromImage copies the image's files at a mount point into the empty directory that is mounted there, with owners and modes. An
// image that declares a volume expects to find its own files in it.
func fillFromImage(ctx context.Context, layers []mount.Mount, mounts []engine.Mount) error {
	if !slices.ContainsFunc(mounts, func(m engine.Mount) bool { return m.Seed }) {
		return nil
	}
	return mount.WithReadonlyTempMount(ctx, mount.RemoveIDMapOption(layers), func(root string) error {
		for _, m := range mounts {
			if !m.Seed {
				continue
			}
			source, err := continuityfs.RootPath(root, m.ContainerPath)
			if err != nil {
				return fmt.Errorf("volume %s of the image: %w", m.ContainerPath, err)
			}
			if info, err := os.Stat(source); errors.Is(err, fs.ErrNotExist) || err == nil && !info.IsDir() {
				continue
			}
			if _, err := seed.Fill(ctx, m.HostPath, source); err != nil {
				return fmt.Errorf("volume %s of the image: %w", m.ContainerPath, failure.Disk(err))
			}
		}
		return nil
	})
}

// imageDir is where an image is mounted as a volume of the pod.
func (s *sandbox) imageDir(volume string) string { return filepath.Join(s.dir, "images", volume) }

// imageKey names the snapshot of an image volume.
func (s *sandbox) imageKey(volume string) string { return s.PodUID + "/image/" + volume }

// MountImage implements engine.Images.
func (sb *sandboxes) MountImage(ctx context.Context, podUID, volume, ref string) (string, error) {
	s := sb.table.sandbox(podUID)
	if s == nil {
		return "", fmt.Errorf("sandbox of pod %s: %w", podUID, engine.ErrNotFound)
	}
	dir := s.imageDir(volume)
	if mounted, err := mountinfo.Mounted(dir); err == nil && mounted {
		return dir, nil
	}
	if ref == "" {
		return "", fmt.Errorf("volume %s: %w", volume, engine.ErrImageNotFound)
	}
	image, err := sb.images.Lookup(ref)
	if err != nil {
		return "", err
	}
	ctx = sb.in(ctx)
	key := s.imageKey(volume)
	if err := failure.IgnoreNotFound(sb.snapshots.Remove(ctx, key)); err != nil { // left by an abandoned attempt
		return "", failure.Engine(err)
	}
	options := append(s.layerOptions(), snapshots.WithLabels(map[string]string{labelRoot: time.Now().UTC().Format(time.RFC3339)}))
	view := func() ([]mount.Mount, error) { return sb.snapshots.View(ctx, key, image.ChainID, options...) }
	layers, err := view()
	if errdefs.IsNotFound(err) {
		if err := sb.images.Unpack(ctx, image); err != nil {
			return "", failure.Engine(err)
		}
		layers, err = view()
	}
	if err != nil {
		return "", failure.Engine(err)
	}
	if err := os.MkdirAll(dir, 0o711); err != nil {
		return "", failure.Disk(err)
	}
	if err := mount.All(layers, dir); err != nil {
		return "", fmt.Errorf("mount image %s: %w", ref, err)
	}
	return dir, nil
}

// unmountImages removes the images that are volumes of a pod.
func (sb *sandboxes) unmountImages(ctx context.Context, s *sandbox) error {
	entries, err := os.ReadDir(s.imageDir(""))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	for _, entry := range entries {
		if err := mount.UnmountAll(s.imageDir(entry.Name()), 0); err != nil {
			return fmt.Errorf("unmount image: %w", err)
		}
		if err := failure.IgnoreNotFound(sb.snapshots.Remove(ctx, s.imageKey(entry.Name()))); err != nil {
			return err
		}
	}
	return nil
}

// sweepImages removes the snapshots of image volumes whose pods are gone, as after a reboot.
func (sb *sandboxes) sweepImages(ctx context.Context) error {
	var orphans []string
	err := sb.snapshots.Walk(ctx, func(_ context.Context, info snapshots.Info) error {
		podUID, _, ours := strings.Cut(info.Name, "/image/")
		if ours && info.Kind == snapshots.KindView && sb.table.sandbox(podUID) == nil {
			orphans = append(orphans, info.Name)
		}
		return nil
	})
	if err != nil {
		return failure.Engine(err)
	}
	for _, key := range orphans {
		if err := failure.IgnoreNotFound(sb.snapshots.Remove(ctx, key)); err != nil {
			return failure.Engine(err)
		}
	}
	return nil
}
