package volumes

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
)

// claimLinks is the directory, among a pod's volumes, with a link to each of its claims that is a path on this node. It is not a valid volume name.
const claimLinks = ".claims"

// linkClaim records where a claim is, for [Written].
func (m *Manager) linkClaim(uid types.UID, volume, path string) error {
	dir := m.diskDir(uid, claimLinks)
	if err := os.MkdirAll(dir, 0o750); err != nil {
		return err
	}
	if err := os.Symlink(path, filepath.Join(dir, volume)); !errors.Is(err, fs.ErrExist) {
		return err
	}
	return nil
}

// WrittenPath is a path on this node that outlives the pod which writes to it.
type WrittenPath struct {
	// Name is for messages, as in "the claim data".
	Name, Path string
}

// Written returns the local claims and the host paths that a pod mounts for writing. dir is Config.Dir. It needs no Manager and no API.
func Written(dir string, pod *corev1.Pod) (all []WrittenPath) {
	for i := range pod.Spec.Volumes {
		v := &pod.Spec.Volumes[i]
		var root WrittenPath
		switch claim := claimOf(pod, v); {
		case v.HostPath != nil:
			root = WrittenPath{"the host path " + v.HostPath.Path, v.HostPath.Path}
		case claim != "" && (v.PersistentVolumeClaim == nil || !v.PersistentVolumeClaim.ReadOnly):
			root.Name = "the claim " + claim
			root.Path, _ = os.Readlink(filepath.Join(diskRoot(dir), string(pod.UID), claimLinks, v.Name)) // other kinds of claims have no link
		}
		for _, c := range slices.Concat(pod.Spec.InitContainers, pod.Spec.Containers) {
			for _, mount := range c.VolumeMounts {
				written := WrittenPath{root.Name, filepath.Join(root.Path, mount.SubPath)}
				if root.Path != "" && mount.Name == v.Name && !mount.ReadOnly && !slices.Contains(all, written) {
					all = append(all, written)
				}
			}
		}
	}
	return all
}
