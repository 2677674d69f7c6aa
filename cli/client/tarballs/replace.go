package tarballs

import (
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/moby/sys/mountinfo"

	"shoal/cli/client/stdio"
	"shoal/internal/warning"
)

// Replace makes a directory an exact copy of the archive that write produces, once that copy is complete. The files that the archive lacks are
// set aside in a directory beside it. It refuses a directory that has a mount point. dir is absolute, and has no symbolic link.
func Replace(dir string, std stdio.Streams, write func(io.Writer) error) error {
	if err := errors.Join(refuseMounts(dir), os.MkdirAll(filepath.Dir(dir), 0o755)); err != nil {
		return err
	}
	suffix := strings.ToLower(rand.Text()[:6])
	fresh, old := dir+".new-"+suffix, dir+".old-"+suffix
	if err := saveDirectory(fresh, std, write); err != nil {
		return err
	}
	err := refuseMounts(dir) // an export can take hours
	if err == nil {
		err = os.Rename(dir, old)
	}
	if errors.Is(err, fs.ErrNotExist) {
		return os.Rename(fresh, dir)
	} else if err != nil {
		return errors.Join(err, os.RemoveAll(fresh))
	}
	if err := os.Rename(fresh, dir); err != nil {
		return fmt.Errorf("%w; the former files are in %s", err, old)
	}
	switch left, err := removeReplaced(old, dir); {
	case err != nil:
		fmt.Fprintln(std.Err, warning.Cost.Sentencef("some of the former files remain in %s: %v", old, err))
	case left > 0:
		fmt.Fprintf(std.Err, "The claim lacks %d of the former files. They are now in %s.\n", left, old)
	}
	return nil
}

func refuseMounts(dir string) error {
	mounts, err := mountinfo.GetMounts(mountinfo.PrefixFilter(dir))
	if err == nil && len(mounts) > 0 {
		return fmt.Errorf("%s is a mount point: unmount it, or name a new directory or a .tar file after the path", mounts[0].Mountpoint)
	}
	return err
}

// removeReplaced deletes the files of old that have a successor of the same type in fresh, and counts the others. fresh may be "".
func removeReplaced(old, fresh string) (left int, err error) {
	entries, err := os.ReadDir(old)
	if err != nil {
		return 0, err
	}
	for _, entry := range entries {
		name, successor := filepath.Join(old, entry.Name()), filepath.Join(fresh, entry.Name())
		if info, err := os.Lstat(successor); fresh == "" || err != nil || info.Mode().Type() != entry.Type() {
			successor = ""
		}
		below := 0
		switch {
		case entry.Type() == fs.ModeDir: // a mount point of Windows has another type
			below, err = removeReplaced(name, successor)
		case successor == "":
			left++
		default:
			err = os.Remove(name)
		}
		left += below
		if err != nil {
			return left, err
		}
	}
	if left > 0 {
		return left, nil
	}
	return 0, os.Remove(old)
}
