//go:build linux

package containerd

import (
	"errors"
	"io/fs"
	"path"
	"path/filepath"

	"golang.org/x/sys/unix"

	"shoal/internal/detached"
)

// detachedBeside returns the cgroup of containerd, the shims and the peer's other detached processes, beside the one above all pods.
func detachedBeside(cgroupRoot string) detached.Cgroup { return detached.Below(path.Dir(cgroupRoot)) }

// removeDetached removes the cgroup of the detached processes, and its empty ancestors.
func removeDetached(cgroupRoot string) error {
	for _, dir := range detachedBeside(cgroupRoot).Dirs() {
		if err := removeCgroup(dir); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		for parent := filepath.Dir(dir); unix.Rmdir(parent) == nil; parent = filepath.Dir(parent) {
			continue // until one is in use, at the latest the mount point
		}
	}
	return nil
}
