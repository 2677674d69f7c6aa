// Package atomicfile replaces files atomically: a reader sees the old content or the new, even if the process dies during the write.
//
// The caller chooses whether the write must also survive a host crash, because syncing waits for the disk.
package atomicfile

import (
	"errors"
	"os"
	"path/filepath"
	"runtime"
	"syscall"
)

// Durability is what a crash of the host, such as a power cut, may cost.
type Durability int

const (
	// Volatile files may be old, empty or gone after such a crash. It is for what is made anew at the next start, or is of no use then.
	Volatile Durability = iota
	// Durable files are on the disk, with their name, when the call returns.
	Durable
)

// Write replaces a file, or makes it, with mode 0600.
func Write(path string, content []byte, durability Durability) error {
	file, err := Create(path)
	if err != nil {
		return err
	}
	if _, err := file.Write(content); err != nil {
		return errors.Join(err, file.Abort())
	}
	return file.Commit(durability)
}

// Partial marks a file that is not whole yet. A path may be a user's choice, so it is no ending that users would give a file of their own.
const Partial = ".partial"

// File is written beside the one whose place it takes. It ends with Commit or Abort.
type File struct {
	*os.File
	path string
}

// Create begins to replace a file, or to make it. There must be one writer per path.
func Create(path string) (*File, error) {
	_ = os.Remove(path + Partial) // one that was left behind may have another mode, and some network shares refuse chmod
	file, err := os.OpenFile(path+Partial, os.O_CREATE|os.O_TRUNC|os.O_WRONLY, 0o600)
	if err != nil {
		return nil, err
	}
	return &File{file, path}, nil
}

// CreateShared is Create for a path that several writers may replace at once. Each writes to its own PATH.NUMBER.partial, and the last commit wins.
// No later writer reuses the file that a crash leaves.
func CreateShared(path string) (*File, error) {
	file, err := os.CreateTemp(filepath.Dir(path), filepath.Base(path)+".*"+Partial)
	if err != nil {
		return nil, err
	}
	return &File{file, path}, nil
}

// Commit puts the file in its place. With an error the old content is still there, unless only the sync of the new name has failed.
func (f *File) Commit(durability Durability) error {
	if durability == Durable {
		if err := f.Sync(); err != nil {
			return errors.Join(err, f.Abort())
		}
	}
	if err := f.Close(); err != nil {
		return errors.Join(err, os.Remove(f.Name()))
	}
	if err := os.Rename(f.Name(), f.path); err != nil {
		return errors.Join(err, os.Remove(f.Name()))
	}
	if durability == Volatile {
		return nil
	}
	return SyncDir(filepath.Dir(f.path))
}

// Abort leaves the old file as it is.
func (f *File) Abort() error {
	return errors.Join(f.Close(), os.Remove(f.Name()))
}

// SyncDir makes the creations, renames and removals in a directory durable. It succeeds on file systems that cannot sync a directory.
func SyncDir(path string) error {
	if runtime.GOOS == "windows" { // where a directory cannot be synced; the client runs there
		return nil
	}
	dir, err := os.Open(path)
	if err != nil {
		return err
	}
	if err = dir.Sync(); errors.Is(err, syscall.EINVAL) || errors.Is(err, errors.ErrUnsupported) { // SMB and some FUSE file systems
		err = nil
	}
	return errors.Join(err, dir.Close())
}
