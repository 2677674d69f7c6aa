package pods

// Shoal 0.7 gave each VOLUME a new directory at each container start, also below a claim, which the directory then hid. A container that
// it started has its only data there. This file keeps that data, and moves it to the hidden volume.

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strconv"

	corev1 "k8s.io/api/core/v1"

	"shoal/runtime/engine"
	"shoal/runtime/plan"
	"shoal/runtime/seed"
)

// volumesOf07 has a directory for the container's last attempt, and in it one for each VOLUME, named by its index.
func (p paths) volumesOf07(uid, container string) string {
	return filepath.Join(p.pod(uid), "containers", container, "volumes")
}

// rescueAll runs before a pod's volumes are removed. A failure keeps the pod and its data, unless the pod's object is gone: the volume may
// then be in use on another node.
func (w *worker) rescueAll(ctx context.Context, pod *corev1.Pod) error {
	var errs []error
	for _, c := range slices.Concat(pod.Spec.InitContainers, pod.Spec.Containers) {
		errs = append(errs, w.rescueImageVolumes(ctx, pod, &c, true))
	}
	w.mu.Lock()
	removed := w.state.Removed
	w.mu.Unlock()
	if err := errors.Join(errs...); err != nil && removed && ctx.Err() == nil {
		w.host.log.Error("the files in a VOLUME of a deleted pod are lost", "pod", plan.PodText(pod), "error", err)
		return nil
	}
	return errors.Join(errs...)
}

// rescueImageVolumes moves the directories of a stopped container into the volumes that they hid. What cannot be moved stays mounted.
// If the pod ends, files for which the volume already has others go beside those.
func (w *worker) rescueImageVolumes(ctx context.Context, pod *corev1.Pod, c *corev1.Container, podEnds bool) error {
	uid, p := string(w.uid), w.host.paths
	if isMissing(p.volumesOf07(uid, c.Name)) && (len(c.VolumeMounts) == 0 || isMissing(p.imageVolumes(uid, c.Name))) {
		return nil
	}
	image, err := w.lastImage(ctx, c)
	if errors.Is(err, engine.ErrImageNotFound) { // only the image tells which directory belongs where
		return nil
	} else if err != nil {
		return err
	}
	if err := p.adoptVolumesOf07(uid, c.Name, image); err != nil {
		return err
	}
	for _, target := range declaredPaths(image) {
		dir := p.imageVolume(uid, c.Name, target)
		around, below := mountAround(c, target)
		if below == "" || !keepsWrites(pod, around) || isMissing(dir) {
			continue
		}
		if source := sourceOf(pod, around); podEnds && (source.EmptyDir != nil || source.Ephemeral != nil) {
			continue
		}
		if err := (rescue{w, pod, c, around, target, dir, podEnds}).run(ctx, below); err != nil {
			return err
		}
	}
	return nil
}

// rescue is the move of the directory dir, which a container has at target, into the mount around it.
type rescue struct {
	*worker
	pod         *corev1.Pod
	c           *corev1.Container
	around      *corev1.VolumeMount
	target, dir string
	podEnds     bool
}

func (r rescue) run(ctx context.Context, below string) error {
	field, volume := plan.FieldPath(r.pod, r.c.Name), r.around.Name
	moved, err := r.move(ctx, below)
	message := fmt.Sprintf("The files at %s were outside the volume %s, and were moved into it", r.target, volume)
	if suffix := "-of-" + string(r.uid); err == nil && !moved && r.podEnds {
		moved, err = r.move(ctx, below+suffix)
		message = fmt.Sprintf("The volume %s has other files at %s, so this pod's are in %[2]s%s", volume, r.target, suffix)
	}
	switch {
	case err != nil && (r.podEnds || errors.Is(err, seed.ErrUnfinished)):
		return fmt.Errorf("move the files at %s into the volume %s: %w; a forced deletion of the pod discards them", r.target, volume, err)
	case err != nil:
		r.warn(r.pod, field, "VolumeHidden", fmt.Sprintf("The files at %s stay outside the volume %s: %v", r.target, volume, err))
	case moved:
		r.event(r.pod, field, "VolumeMoved", message)
	case !r.podEnds:
		r.warn(r.pod, field, "VolumeHidden", fmt.Sprintf("The files at %s stay outside the volume %s, which has others there", r.target, volume))
	}
	return nil
}

func isMissing(name string) bool {
	_, err := os.Lstat(name)
	return errors.Is(err, fs.ErrNotExist)
}

// lastImage returns the image of a container's last attempt. Its tag may have moved since.
func (w *worker) lastImage(ctx context.Context, c *corev1.Container) (engine.Image, error) {
	if last, _ := w.container(c.Name); last.ImageID != "" { // the error says that it has stopped
		if image, err := w.host.cfg.Engine.Image(ctx, last.ImageID); !errors.Is(err, engine.ErrImageNotFound) {
			return image, err
		}
	}
	return w.host.cfg.Engine.Image(ctx, c.Image)
}

// adoptVolumesOf07 gives the directories their present names. They replace those from before a rollback to 0.7, which it did not mount.
func (p paths) adoptVolumesOf07(uid, container string, image engine.Image) error {
	all := p.volumesOf07(uid, container)
	attempts, err := os.ReadDir(all)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	for _, attempt := range attempts {
		for i, declared := range image.Volumes {
			old, dir := filepath.Join(all, attempt.Name(), strconv.Itoa(i)), p.imageVolume(uid, container, path.Join("/", declared))
			if isMissing(old) {
				continue
			}
			if err := errors.Join(os.MkdirAll(filepath.Dir(dir), 0o755), os.RemoveAll(dir), os.Rename(old, dir)); err != nil {
				return err
			}
		}
	}
	return os.RemoveAll(all)
}

// move moves the files to a path in the volume, unless that has files.
func (r rescue) move(ctx context.Context, below string) (bool, error) {
	if os.Remove(r.dir) == nil { // it was empty
		return true, nil
	}
	destination, err := r.open(ctx, subMount(r.around, below, r.target))
	if err != nil {
		return false, err
	}
	if filled, err := seed.Fill(ctx, destination, r.dir); err != nil || !filled {
		return false, err
	}
	// Half of a directory must never be mounted.
	trash := r.dir + ".moved"
	if err := errors.Join(os.RemoveAll(trash), os.Rename(r.dir, trash)); err != nil {
		return false, errors.Join(seed.ErrUnfinished, err)
	}
	_ = os.RemoveAll(trash) // removed with the pod at the latest
	return true, nil
}

// open returns the host's path for a mount. It needs none of the pod's other volumes, whose Secrets may be gone.
func (r rescue) open(ctx context.Context, mount corev1.VolumeMount) (_ string, err error) {
	h, pod := r.host, r.pod.DeepCopy()
	pod.Annotations = nil
	pod.Spec.InitContainers = nil
	pod.Spec.EphemeralContainers = nil
	pod.Spec.Containers = []corev1.Container{{Name: r.c.Name + ".move", VolumeMounts: []corev1.VolumeMount{mount}}}
	pod.Spec.Volumes = []corev1.Volume{{Name: mount.Name, VolumeSource: sourceOf(r.pod, r.around)}}
	r.mu.Lock()
	prepared := r.state.Volumes
	r.mu.Unlock()
	if r.podEnds && !prepared { // the agent has started after the pod's end
		_, err = h.cfg.Volumes.Prepare(ctx, pod)
	}
	var env []engine.EnvVar
	if err == nil && mount.SubPathExpr != "" {
		env, err = h.environment(ctx, r.pod, r.c, h.cfg.Allocatable())
	}
	if err != nil {
		return "", err
	}
	mounts, _, err := h.cfg.Volumes.Mounts(ctx, pod, &pod.Spec.Containers[0], env)
	if err != nil {
		return "", err
	}
	return mounts[0].HostPath, nil
}
