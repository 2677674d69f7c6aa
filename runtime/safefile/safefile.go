// Package safefile opens files in images and volumes, whose content a tenant controls and may change at any moment.
//
// The caller is root on the host. Opening a named pipe would block it, opening a device node would reach the host's device, and a symbolic link
// could lead to the host's files. So each function first takes an O_PATH handle, which opens nothing, checks the type of that handle, and only
// then opens that very file.
package safefile

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"strconv"

	pathrs "github.com/cyphar/filepath-securejoin/pathrs-lite"
	"golang.org/x/sys/unix"
)

// The errors that callers distinguish. They come in an [fs.PathError].
var (
	ErrNotRegular = errors.New("not a regular file")
	ErrTooLarge   = errors.New("the file is too large")
)

// Open opens a regular file for reading. Symbolic links, absolute ones too, resolve as if root were "/".
func Open(root, name string) (*os.File, error) { return openInRoot(root, name, 0) }

// OpenDir is [Open] for a directory.
func OpenDir(root, name string) (*os.File, error) { return openInRoot(root, name, unix.O_DIRECTORY) }

func openInRoot(root, name string, flags int) (*os.File, error) {
	handle, err := pathrs.OpenInRoot(root, name)
	if err != nil {
		return nil, err
	}
	defer handle.Close()
	return reopen(handle, name, flags)
}

// Read returns the content of a regular file of at most limit bytes.
func Read(root, name string, limit int64) ([]byte, error) {
	file, err := Open(root, name)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	data, err := io.ReadAll(io.LimitReader(file, limit+1))
	if int64(len(data)) > limit {
		return nil, &fs.PathError{Op: "read", Path: name, Err: fmt.Errorf("%w: the limit is %d bytes", ErrTooLarge, limit)}
	}
	return data, err
}

// OpenEntry opens an entry of the directory with the descriptor dir for reading, and follows no link. The entry must be a regular file, or a
// directory if flags have O_DIRECTORY.
func OpenEntry(dir int, name string, flags int) (*os.File, error) {
	handle, err := entryHandle(dir, name)
	if err != nil {
		return nil, err
	}
	defer handle.Close()
	return reopen(handle, name, flags)
}

func entryHandle(dir int, name string) (*os.File, error) {
	fd, err := unix.Openat(dir, name, unix.O_PATH|unix.O_NOFOLLOW|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, &fs.PathError{Op: "open", Path: name, Err: err}
	}
	return os.NewFile(uintptr(fd), name), nil
}

// reopen uses O_NONBLOCK because even the open of a regular file waits while a container holds a lease on the file.
func reopen(handle *os.File, name string, flags int) (*os.File, error) {
	info, err := handle.Stat()
	if err != nil {
		return nil, err
	}
	if flags&unix.O_DIRECTORY == 0 && !info.Mode().IsRegular() { // the kernel checks O_DIRECTORY before it opens
		return nil, &fs.PathError{Op: "open", Path: name, Err: ErrNotRegular}
	}
	fd, err := unix.Open(procPath(handle), flags|unix.O_RDONLY|unix.O_NONBLOCK|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, &fs.PathError{Op: "open", Path: name, Err: err}
	}
	return os.NewFile(uintptr(fd), name), nil
}

func procPath(handle *os.File) string { return "/proc/self/fd/" + strconv.Itoa(int(handle.Fd())) }

// MaxDepth is how many levels of directories [Walk] enters. Each level holds two file descriptors.
const MaxDepth = 1024

// Walk visits everything below root except symbolic links, each directory after its entries, and root last. pinned is a path that leads to the
// file that info describes until visit returns, even if the file's name is replaced by a link meanwhile. Files that vanish are skipped.
func Walk(root string, visit func(pinned string, info fs.FileInfo) error) error {
	handle, err := os.OpenFile(root, unix.O_PATH|unix.O_DIRECTORY, 0)
	if err != nil {
		return err
	}
	defer handle.Close()
	return walk(handle, root, 0, visit)
}

func walk(handle *os.File, name string, depth int, visit func(string, fs.FileInfo) error) error {
	info, err := handle.Stat()
	if err != nil || info.Mode()&fs.ModeSymlink != 0 {
		return err
	}
	if info.IsDir() {
		if depth > MaxDepth {
			return fmt.Errorf("directories are nested more than %d deep", MaxDepth)
		}
		if err := walkEntries(handle, name, depth, visit); err != nil {
			return err
		}
	}
	if err := visit(procPath(handle), info); err != nil {
		return fmt.Errorf("%s: %w", name, err)
	}
	return nil
}

func walkEntries(handle *os.File, name string, depth int, visit func(string, fs.FileInfo) error) error {
	dir, err := reopen(handle, name, unix.O_DIRECTORY)
	if err != nil {
		return err
	}
	defer dir.Close()
	for {
		entries, err := dir.Readdirnames(256)
		if errors.Is(err, io.EOF) || errors.Is(err, fs.ErrNotExist) {
			return nil
		}
		if err != nil {
			return err
		}
		for _, entry := range entries {
			child, err := entryHandle(int(handle.Fd()), entry)
			if errors.Is(err, fs.ErrNotExist) {
				continue
			}
			if err == nil {
				err = errors.Join(walk(child, path.Join(name, entry), depth+1, visit), child.Close())
			}
			if err != nil {
				return err
			}
		}
	}
}
