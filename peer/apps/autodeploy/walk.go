package autodeploy

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"
)

// walk visits a directory and everything below it in name order, following symlinks. It skips hidden files, such as the temporary
// files of editors and copy tools. info describes a symlink itself only if the link is broken. walk stops at the first unreadable
// directory or error of visit.
func walk(dir string, visit func(path string, info fs.FileInfo) error) error {
	return walkBelow(dir, nil, visit)
}

func walkBelow(dir string, above []fs.FileInfo, visit func(path string, info fs.FileInfo) error) error {
	info, err := os.Stat(dir)
	if err != nil {
		return err
	}
	for _, one := range above {
		if os.SameFile(one, info) {
			return nil // a symlink cycle
		}
	}
	items, err := list(dir)
	if err != nil {
		return err
	}
	if err := visit(dir, info); err != nil {
		return err
	}
	above = append(above[:len(above):len(above)], info)
	for _, item := range items {
		if item.info.IsDir() {
			err = walkBelow(item.path, above, visit)
		} else {
			err = visit(item.path, item.info)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// item is a file or directory in a directory. info is as with walk.
type item struct {
	path string
	info fs.FileInfo
}

func (i item) name() string { return filepath.Base(i.path) }

// list returns the entries of one directory, by the rules of walk.
func list(dir string) ([]item, error) {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return nil, err
	}
	if err := onlyRoot(dir); err != nil { // otherwise another user could delete objects by removing files
		return nil, err
	}
	items := make([]item, 0, len(entries))
	for _, entry := range entries {
		if strings.HasPrefix(entry.Name(), ".") {
			continue
		}
		path := filepath.Join(dir, entry.Name())
		info, err := os.Stat(path)
		if err != nil {
			if info, err = os.Lstat(path); err != nil {
				continue // removed since it was listed
			}
		}
		items = append(items, item{path, info})
	}
	return items, nil
}

// errBeingWritten reports a file that a process has open for writing.
var errBeingWritten = errors.New("is still being written")

// open opens a regular file that only root can change and that no process is writing. Its errors omit the file's name.
func open(path string, info fs.FileInfo) (*os.File, error) {
	switch {
	case info.Mode()&fs.ModeSymlink != 0:
		return nil, errors.New("is a broken symbolic link")
	case !info.Mode().IsRegular():
		return nil, errors.New("is not a file") // opening a FIFO would block
	}
	file, err := os.Open(path)
	if err != nil {
		return nil, errors.New(pathErrorText(err))
	}
	if err := onlyRoot(path); err != nil {
		return nil, errors.Join(errors.New(pathErrorText(err)), file.Close())
	}
	if beingWritten(file) {
		return nil, errors.Join(errBeingWritten, file.Close())
	}
	return file, nil
}

// beingWritten takes and releases a read lease, which the kernel refuses while a process has the file open for writing. Some file
// systems, such as NFS, have no leases. There the debounce is the only protection against a partial file.
func beingWritten(file *os.File) bool {
	_, err := unix.FcntlInt(file.Fd(), unix.F_SETLEASE, unix.F_RDLCK)
	if err == nil {
		_, err = unix.FcntlInt(file.Fd(), unix.F_SETLEASE, unix.F_UNLCK)
	}
	return errors.Is(err, unix.EAGAIN)
}

// pathErrorText returns the text of a file error without the path.
func pathErrorText(err error) string {
	if path, ok := errors.AsType[*fs.PathError](err); ok {
		return path.Err.Error()
	}
	return err.Error()
}
