package growth

import (
	"context"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	corev1 "k8s.io/api/core/v1"

	"shoal/internal/diskspace"
	"shoal/runtime/plan"
	"shoal/runtime/pods"
	"shoal/runtime/volumes"
)

// writer is a pod that mounts a volume for writing.
type writer struct {
	pod *corev1.Pod
	// volume is the pod's name for it, as in "the claim data".
	volume string
}

// list returns the claims and host paths on the data directory's disk, by their paths. A local volume that no pod uses has no writers.
func (g *Guard) list() map[string][]writer {
	all := map[string][]writer{}
	entries, _ := os.ReadDir(g.cfg.DataDir.LocalVolumes()) // it does not exist before the first volume
	for _, entry := range entries {
		if path, ok := g.resolve(filepath.Join(g.cfg.DataDir.LocalVolumes(), entry.Name())); ok {
			all[path] = nil
		}
	}
	stored, _ := pods.FilesAt(g.cfg.DataDir.Node(), g.cfg.LogDir).Pods() // the agent reports checkpoints that it cannot read
	for _, pod := range stored {
		for _, written := range volumes.Written(filepath.Join(g.cfg.DataDir.Node(), "volumes"), pod) {
			if path, ok := g.resolve(written.Path); ok && !plan.Terminal(pod.Status.Phase) {
				all[path] = append(all[path], writer{pod, written.Name})
			}
		}
	}
	return all
}

// resolve follows the links in a path, and reports whether it is a volume on the disk. An agent that mounts / or /var/log is not to blame
// for what all pods write there.
func (g *Guard) resolve(path string) (string, bool) {
	path, err := filepath.EvalSymlinks(path)
	if err != nil || !diskspace.SameDisk(string(g.cfg.DataDir), path) {
		return "", false
	}
	for _, shared := range []string{g.cfg.DataDir.LocalVolumes(), g.cfg.DataDir.Node(), g.cfg.LogDir} {
		if shared, err := filepath.EvalSymlinks(shared); err == nil && strings.HasPrefix(shared+"/", strings.TrimSuffix(path, "/")+"/") {
			return "", false
		}
	}
	return path, true
}

// Size returns what a volume uses, as far as it can be measured before ctx is done.
func Size(ctx context.Context, path string) (bytes, files int64) {
	size, _ := measure(ctx, path, time.Time{})
	return size[space], size[inodes]
}

// measure sums a file or a directory as du -x does. recent is the part of the files that have changed after a time.
func measure(ctx context.Context, root string, since time.Time) (size, recent amount) {
	var top syscall.Stat_t
	if syscall.Stat(root, &top) != nil {
		return size, recent
	}
	linked := map[uint64]bool{}
	_ = filepath.WalkDir(root, func(path string, entry fs.DirEntry, err error) error { // what cannot be read does not count
		var file syscall.Stat_t
		switch {
		case err != nil || syscall.Lstat(path, &file) != nil:
			return ctx.Err()
		case file.Dev != top.Dev && entry.IsDir():
			return fs.SkipDir
		case file.Dev != top.Dev || linked[file.Ino]:
			return nil
		case file.Nlink > 1 && !entry.IsDir():
			linked[file.Ino] = true
		}
		size = amount{size[space] + file.Blocks*512, size[inodes] + 1}
		if time.Unix(file.Ctim.Unix()).After(since) {
			recent = amount{recent[space] + file.Blocks*512, recent[inodes] + 1}
		}
		return ctx.Err()
	})
	return size, recent
}
