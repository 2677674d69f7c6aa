package volumes

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
)

// Local makes directories of this node that live longer than any pod: persistent volumes of kind local. Their capacity is not enforced.
//
// A volume on another disk has a symbolic link in the directory, so the directory lists all volumes of the node, and the node deletes nothing
// elsewhere that it has not linked.
type Local struct {
	dir string
}

// doomed marks directories that are being deleted, which may take time and be interrupted.
const doomed = ".deleted-"

// NewLocal keeps its directories in dir, and finishes deletions that a predecessor began.
func NewLocal(dir string) (*Local, error) {
	if !filepath.IsAbs(dir) {
		return nil, fmt.Errorf("local volumes: %q is not an absolute path", dir)
	}
	if err := os.MkdirAll(dir, 0o711); err != nil {
		return nil, fmt.Errorf("local volumes: %w", err)
	}
	l := &Local{dir: dir}
	entries, err := os.ReadDir(dir)
	if err != nil {
		return nil, fmt.Errorf("local volumes: %w", err)
	}
	for _, e := range entries {
		if strings.HasPrefix(e.Name(), doomed) {
			if err := removeTree(filepath.Join(dir, e.Name())); err != nil {
				return nil, fmt.Errorf("local volumes: %w", err)
			}
		}
	}
	for _, disk := range l.Disks() {
		graves, _ := os.ReadDir(disk) // a disk that is missing or faulty must not stop the node
		for _, e := range graves {
			if strings.HasPrefix(e.Name(), doomed) {
				_ = removeTree(filepath.Join(disk, e.Name()))
			}
		}
	}
	return l, nil
}

// LocalAt returns the local volumes in a directory that [NewLocal] has prepared.
func LocalAt(dir string) *Local { return &Local{dir: dir} }

// Path of a volume's directory, whether it is there or not. The name must be that of an API object.
func (l *Local) Path(name string) (string, error) {
	if name == "" || filepath.Base(name) != name || strings.HasPrefix(name, ".") {
		return "", fmt.Errorf("local volumes: %q cannot be the name of a volume", name)
	}
	return filepath.Join(l.dir, name), nil
}

// Make makes a volume's directory, writable for any user as its consumers may run as any; one that is there already stays as it is.
func (l *Local) Make(name string) (string, error) {
	path, err := l.Path(name)
	if err != nil {
		return "", err
	}
	return path, makeDir(path, 0o777)
}

// Has reports whether a volume's directory, or the link to it, is there.
func (l *Local) Has(name string) bool {
	path, err := l.Path(name)
	if err != nil {
		return false
	}
	_, err = os.Lstat(path)
	return err == nil
}

// Remove deletes a volume's directory and what is in it. It is gone at once under its name, also if deleting is interrupted.
func (l *Local) Remove(name string) error {
	path, err := l.Path(name)
	if err != nil {
		return err
	}
	if target := l.linked(name); target != "" {
		if _, err := os.Stat(filepath.Dir(target)); err != nil { // the data would stay on a disk that is not mounted
			return fmt.Errorf("local volumes: mount the disk, or create this directory if the disk is gone: %w", err)
		}
		if err := bury(target); err != nil {
			return err
		}
		return os.Remove(path)
	}
	return bury(path)
}

func graveOf(path string) string {
	return filepath.Join(filepath.Dir(path), doomed+filepath.Base(path))
}

func bury(path string) error {
	grave := graveOf(path)
	if err := removeTree(grave); err != nil {
		return err
	}
	if err := os.Rename(path, grave); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("local volumes: %w", err)
	}
	return removeTree(grave)
}
