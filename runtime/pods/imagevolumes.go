package pods

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"shoal/internal/rules/annotations"
	"shoal/runtime/engine"
	"shoal/runtime/plan"
)

// declaredPaths returns the paths of an image's VOLUMEs, outer ones first.
func declaredPaths(image engine.Image) (targets []string) {
	for _, declared := range image.Volumes {
		targets = append(targets, path.Join("/", declared))
	}
	slices.Sort(targets)
	return slices.Compact(targets)
}

// mountAround returns the container's innermost mount at or above a path, and the path relative to it.
func mountAround(c *corev1.Container, target string) (around *corev1.VolumeMount, below string) {
	for i := range c.VolumeMounts {
		dir := strings.TrimSuffix(path.Join("/", c.VolumeMounts[i].MountPath), "/")
		if rest, is := strings.CutPrefix(target+"/", dir+"/"); is && (around == nil || len(rest) <= len(below)) {
			around, below = &c.VolumeMounts[i], strings.TrimSuffix(rest, "/")
		}
	}
	return around, below
}

// keepsWrites reports whether a container can write to a mount, and finds its files there after a restart.
func keepsWrites(pod *corev1.Pod, mount *corev1.VolumeMount) bool {
	if mount == nil || mount.ReadOnly {
		return false
	}
	fresh, _ := annotations.TmpfsVolumes(pod.Annotations, &pod.Spec) // the API has warned
	switch v := sourceOf(pod, mount); {
	case v.PersistentVolumeClaim != nil:
		return !v.PersistentVolumeClaim.ReadOnly
	case v.NFS != nil:
		return !v.NFS.ReadOnly
	case v.CSI != nil:
		return v.CSI.ReadOnly == nil || !*v.CSI.ReadOnly
	default:
		return v.Ephemeral != nil || v.HostPath != nil || v.EmptyDir != nil && fresh[mount.Name] == nil
	}
}

func sourceOf(pod *corev1.Pod, mount *corev1.VolumeMount) corev1.VolumeSource {
	if i := slices.IndexFunc(pod.Spec.Volumes, func(v corev1.Volume) bool { return v.Name == mount.Name }); i >= 0 {
		return pod.Spec.Volumes[i].VolumeSource
	}
	return corev1.VolumeSource{}
}

// subMount returns a mount at target of a directory below another mount. As a subPath, it is created safely inside the volume.
func subMount(around *corev1.VolumeMount, below, target string) corev1.VolumeMount {
	mount := corev1.VolumeMount{Name: around.Name, MountPath: target, MountPropagation: around.MountPropagation}
	if around.SubPathExpr != "" {
		mount.SubPathExpr = path.Join(around.SubPathExpr, below)
	} else {
		mount.SubPath = path.Join(around.SubPath, below)
	}
	return mount
}

// mounts returns the container's volumes, and a writable directory at each VOLUME of its image, also with a read-only root.
//
// Below a writable mount, a VOLUME is part of that mount: a directory of its own would hide a claim. Any other VOLUME lasts as long as the pod.
// Either kind starts with the image's files and owner, except on a host path or a share, which is not the pod's to fill.
func (h *host) mounts(ctx context.Context, pod *corev1.Pod, c *corev1.Container, image engine.Image,
	env []engine.EnvVar) ([]engine.Mount, []engine.Device, error) {
	extended := *c
	extended.VolumeMounts = slices.Clone(c.VolumeMounts)
	var own []engine.Mount
	var added []string
	for _, target := range declaredPaths(image) {
		dir := h.paths.imageVolume(string(pod.UID), c.Name, target)
		_, err := os.Lstat(dir)
		switch around, below := mountAround(&extended, target); {
		case around != nil && below == "":
		case !keepsWrites(pod, around) || !errors.Is(err, fs.ErrNotExist): // see rescueImageVolumes for a directory that exists.
			if err := os.MkdirAll(dir, 0o755); err != nil {
				return nil, nil, fmt.Errorf("volumes of the image: %w", err)
			}
			own = append(own, engine.Mount{HostPath: dir, ContainerPath: target, Seed: true})
		case annotations.Seeds(pod, around.Name): // the directory comes with the files of the mount, which must be empty until then
		case annotations.Seedable(&pod.Spec, around.Name) && !slices.Contains(added, around.MountPath):
			added = append(added, target)
			extended.VolumeMounts = append(extended.VolumeMounts, subMount(around, below, target))
		}
	}
	mounts, devices, err := h.cfg.Volumes.Mounts(ctx, pod, &extended, env)
	for i := len(c.VolumeMounts); i < len(mounts); i++ {
		mounts[i].Seed = !mounts[i].ReadOnly
	}
	return slices.Concat(mounts, own, plan.SharedMemory(pod, c)), devices, err
}
