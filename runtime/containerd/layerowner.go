//go:build linux

package containerd

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/containerd/containerd/v2/core/mount"

	"shoal/runtime/containerd/fence"
)

// ownerLink is a symbolic link to a pod's UID, beside the upper directory of a writable layer. containerd deletes the link with the snapshot.
const ownerLink = "shoal-pod"

// markLayer records the pod of a writable layer for WritableLayers. The directories of a system's containerd stay untouched.
func (l *link) markLayer(mounts []mount.Mount, podUID string) error {
	if l.config.SystemShim || len(mounts) != 1 {
		return nil
	}
	for _, option := range mounts[0].Options {
		if upper, found := strings.CutPrefix(option, "upperdir="); found {
			if err := os.Symlink(podUID, filepath.Join(filepath.Dir(upper), ownerLink)); !errors.Is(err, fs.ErrExist) {
				return err
			}
		}
	}
	return nil
}

// WritableLayers returns the upper directories of all containers, also of exited ones, by pod UID. root is DaemonConfig.Root. It does not call
// containerd, which cannot start on a full disk.
func WritableLayers(root string) map[string][]string {
	snapshots := filepath.Join(root, "io.containerd.snapshotter.v1.overlayfs", "snapshots")
	entries, _ := os.ReadDir(snapshots) // it does not exist before the first pull
	layers := map[string][]string{}
	for _, entry := range entries {
		if uid, err := os.Readlink(filepath.Join(snapshots, entry.Name(), ownerLink)); err == nil {
			layers[uid] = append(layers[uid], filepath.Join(snapshots, entry.Name(), "fs"))
		}
	}
	return layers
}

// PodCgroups finds a pod's processes without containerd. root is Config.CgroupRoot, and parent the CgroupParent of the pod's sandbox.
func PodCgroups(root, parent string) (fence.Pod, error) {
	tree, err := openCgroups(root)
	if err != nil {
		return fence.Pod{}, err
	}
	return fence.Pod{Cgroups: tree.dirs(filepath.Join(tree.root, parent))}, nil
}
