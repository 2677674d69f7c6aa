package ephemeral

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"github.com/moby/sys/mountinfo"

	"shoal/internal/atomicfile"
)

// blockSize is the unit of stat's st_blocks.
const blockSize = 512

// tree walks the directories of pods on one disk. Their content is untrusted, so it follows no symbolic link and enters no mount: a claim can be
// mounted inside an emptyDir, even from the same disk.
type tree struct {
	device      uint64
	mountPoints map[string]bool
}

func newTree(device uint64) (tree, error) {
	mounts, err := mountinfo.GetMounts(nil)
	t := tree{device: device, mountPoints: map[string]bool{}}
	for _, m := range mounts {
		t.mountPoints[m.Mountpoint] = true
	}
	return t, err
}

// visitor is called for each file, and for a directory after its content.
type visitor func(parent *os.Root, name string, stat *syscall.Stat_t) error

// walk visits the content of a directory. It skips one that is missing, a mount point or on another disk.
func (t tree) walk(dir string, visit visitor) error {
	above, err := filepath.EvalSymlinks(filepath.Dir(dir)) // the mount table has resolved paths
	if err != nil {
		return ignoreMissing(err)
	}
	dir = filepath.Join(above, filepath.Base(dir))
	if t.mountPoints[dir] {
		return nil
	}
	info, err := os.Lstat(dir)
	if err != nil || !info.IsDir() || info.Sys().(*syscall.Stat_t).Dev != t.device {
		return ignoreMissing(err)
	}
	root, err := os.OpenRoot(dir)
	if err != nil {
		return ignoreMissing(err)
	}
	defer root.Close()
	return t.walkRoot(root, dir, visit)
}

// walkRoot continues after an error, and returns the first.
func (t tree) walkRoot(root *os.Root, path string, visit visitor) (failed error) {
	dir, err := root.Open(".")
	if err != nil {
		return ignoreMissing(err)
	}
	names, err := dir.Readdirnames(-1)
	if err = errors.Join(err, dir.Close()); err != nil && !errors.Is(err, io.EOF) {
		return ignoreMissing(err)
	}
	for _, name := range names {
		if err := ignoreMissing(t.walkEntry(root, path+"/"+name, name, visit)); failed == nil {
			failed = err
		}
	}
	return failed
}

func (t tree) walkEntry(parent *os.Root, path, name string, visit visitor) error {
	if t.mountPoints[path] {
		return nil
	}
	info, err := parent.Lstat(name)
	if err != nil {
		return err
	}
	stat := info.Sys().(*syscall.Stat_t)
	if stat.Dev != t.device {
		return nil
	}
	if info.IsDir() {
		child, err := parent.OpenRoot(name)
		if err != nil {
			return err
		}
		if err := errors.Join(t.walkRoot(child, path, visit), child.Close()); err != nil {
			return err
		}
	}
	return visit(parent, name, stat)
}

func ignoreMissing(err error) error {
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}

// measure sums what can be read of the directories' content. A file with several links counts once.
func (t tree) measure(dirs ...string) (sum amount) {
	linked := map[uint64]bool{}
	for _, dir := range dirs {
		_ = t.walk(dir, func(_ *os.Root, _ string, stat *syscall.Stat_t) error {
			if !linked[stat.Ino] {
				sum = sum.plus(amount{stat.Blocks * blockSize, 1})
			}
			if stat.Nlink > 1 && stat.Mode&syscall.S_IFMT != syscall.S_IFDIR {
				linked[stat.Ino] = true
			}
			return nil
		})
	}
	return sum
}

// clear deletes the directories' content. It truncates a file before it removes the last link, because an overlay mount, a subPath mount or
// a log's writer keeps a removed file allocated.
func (t tree) clear(dirs ...string) (failed error) {
	for _, dir := range dirs {
		err := t.walk(dir, func(parent *os.Root, name string, stat *syscall.Stat_t) error {
			if stat.Mode&syscall.S_IFMT == syscall.S_IFREG && stat.Nlink == 1 && stat.Blocks > 0 {
				if file, err := parent.OpenFile(name, os.O_WRONLY|os.O_TRUNC|syscall.O_NONBLOCK, 0); err == nil {
					_ = file.Close() // nothing was written
				}
			}
			if err := parent.Remove(name); !errors.Is(err, syscall.ENOTEMPTY) { // it contains a mount point
				return err
			}
			return nil
		})
		// A journaling file system reuses freed blocks only after a commit.
		failed = errors.Join(failed, err, ignoreMissing(atomicfile.SyncDir(dir)))
	}
	return failed
}

// DeletedFiles returns the size of the deleted files on the disk of dir that the processes keep open, and the processes that do.
func DeletedFiles(pids map[int]bool, dir string) (bytes int64, holders []int) {
	sum, holders := measureDeleted(pids, dir)
	return sum.bytes, holders
}

// measureDeleted sums the deleted files on the disk of dir that the processes keep open. No directory shows them.
func measureDeleted(pids map[int]bool, dir string) (sum amount, holders []int) {
	var disk syscall.Statfs_t
	if syscall.Statfs(dir, &disk) != nil {
		return sum, nil
	}
	seen := map[[2]uint64]bool{}
	for pid := range pids {
		descriptors, _ := filepath.Glob(fmt.Sprintf("/proc/%d/fd/*", pid)) // the pattern is valid
		for _, path := range descriptors {
			var stat syscall.Stat_t
			var on syscall.Statfs_t
			target, _ := os.Readlink(path) // the process may have closed it
			if !strings.HasSuffix(target, " (deleted)") || syscall.Stat(path, &stat) != nil || syscall.Statfs(path, &on) != nil {
				continue
			}
			// An overlay has a device number of its own, but reports the size of the disk with its upper directory.
			if stat.Nlink != 0 || on.Blocks != disk.Blocks {
				continue
			}
			holders = append(holders, pid)
			if file := [2]uint64{stat.Dev, stat.Ino}; !seen[file] {
				seen[file] = true
				sum = sum.plus(amount{stat.Blocks * blockSize, 1})
			}
		}
	}
	return sum, slices.Compact(holders)
}
