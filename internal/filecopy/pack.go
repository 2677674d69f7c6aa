// Package filecopy copies a file or a directory as a tar archive, by the rules of `docker cp`. The client and the node both use it, each on
// its own [FileSystem].
//
// The first entry of an archive is the source under its own name, or "." for a directory's content. All other entries are below the first.
package filecopy

import (
	"archive/tar"
	"bufio"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
)

// FileSystem gives access to the paths that the user names.
type FileSystem interface {
	// Resolve returns the absolute path of an existing file, without symbolic links. The error is fs.ErrNotExist for a missing file.
	Resolve(name string) (string, error)
	// OpenRoot opens a directory.
	OpenRoot(dir string) (*os.Root, error)
	// Open opens a regular file, or else a directory, for reading. The error is ErrVirtual for one of the kernel's file systems.
	Open(root *os.Root, name string, isDir bool) (*os.File, error)
}

// ErrVirtual marks a file system such as /proc. Inside a copied directory, its mount point appears empty.
var ErrVirtual = errors.New("the files of the kernel cannot be copied")

// Local is the file system of this machine.
type Local struct{}

// Resolve implements FileSystem.
func (Local) Resolve(name string) (string, error) {
	name, err := filepath.Abs(name)
	if err != nil {
		return "", err
	}
	return filepath.EvalSymlinks(name)
}

// OpenRoot implements FileSystem.
func (Local) OpenRoot(dir string) (*os.Root, error) { return os.OpenRoot(dir) }

// Open implements FileSystem.
func (Local) Open(root *os.Root, name string, _ bool) (*os.File, error) { return root.Open(name) }

// maxDepth bounds the nesting of directories, which a container controls.
const maxDepth = 256

func endsInSlash(name string) bool { return strings.HasSuffix(filepath.ToSlash(name), "/") }

// Pack writes the archive of source, and leaves out sockets, pipes and devices. A source that ends in "/." stands for its content.
// follow copies the target of source if that is a symbolic link.
func Pack(to io.Writer, system FileSystem, source string, follow bool) error {
	top := filepath.Base(source)
	if top == ".." || top == string(filepath.Separator) {
		top = "."
	}
	mustBeDir := top == "." || endsInSlash(source)
	dir, name := filepath.Dir(source), top
	if follow || mustBeDir {
		resolved, err := system.Resolve(source)
		if err != nil {
			return plain(source, err)
		}
		if dir = resolved; mustBeDir || filepath.Dir(resolved) == resolved {
			name = "."
		} else {
			dir, name = filepath.Split(resolved)
		}
	}
	root, err := system.OpenRoot(dir)
	if err != nil {
		return plain(source, err)
	}
	defer root.Close()
	info, err := root.Lstat(name)
	if err != nil {
		return plain(source, err)
	}
	if !isCopied(info) {
		return fmt.Errorf("%s is not a file, a directory or a link", source)
	}
	buffered := bufio.NewWriterSize(to, 64<<10)
	p := &packer{system: system, root: root, archive: tar.NewWriter(buffered)}
	if err := p.add(name, top, info, 0); err != nil {
		return err
	}
	return errors.Join(p.archive.Close(), buffered.Flush())
}

// plain names a file as the user knows it. The paths in errors are those of the node.
func plain(name string, err error) error {
	for {
		inner := errors.Unwrap(err)
		if inner == nil {
			return fmt.Errorf("%s: %w", name, err)
		}
		err = inner
	}
}

func isCopied(info fs.FileInfo) bool {
	return info.IsDir() || info.Mode().IsRegular() || info.Mode()&fs.ModeSymlink != 0
}

type packer struct {
	system  FileSystem
	root    *os.Root
	archive *tar.Writer
}

// add writes the file name of the root as entry.
func (p *packer) add(name, entry string, info fs.FileInfo, depth int) error {
	if info.Mode()&fs.ModeSymlink != 0 {
		target, err := p.root.Readlink(name)
		if err != nil {
			return plain(entry, err)
		}
		return p.writeHeader(entry, info, target)
	}
	file, err := p.system.Open(p.root, name, info.IsDir())
	if errors.Is(err, ErrVirtual) && depth > 0 {
		if !info.IsDir() {
			return nil
		}
		return p.writeHeader(entry, info, "")
	} else if err != nil {
		return plain(entry, err)
	}
	defer file.Close()
	if info, err = file.Stat(); err == nil {
		err = p.writeHeader(entry, info, "")
	}
	switch {
	case err != nil:
		return err
	case info.IsDir():
		return p.addEntries(file, name, entry, depth+1)
	}
	if _, err := io.CopyN(p.archive, file, info.Size()); errors.Is(err, io.EOF) { // a log that grows is copied up to its former end
		return fmt.Errorf("%s: the file shrank while it was read", entry)
	} else if err != nil {
		return plain(entry, err)
	}
	return nil
}

func (p *packer) addEntries(dir *os.File, name, entry string, depth int) error {
	if depth > maxDepth {
		return fmt.Errorf("directories are nested more than %d deep", maxDepth)
	}
	names, err := dir.Readdirnames(-1)
	if err != nil {
		return plain(entry, err)
	}
	slices.Sort(names)
	for _, child := range names {
		info, err := p.root.Lstat(filepath.Join(name, child))
		if err != nil {
			err = plain(path.Join(entry, child), err)
		} else if isCopied(info) {
			err = p.add(filepath.Join(name, child), path.Join(entry, child), info, depth)
		}
		if err != nil && !errors.Is(err, fs.ErrNotExist) { // the service may delete files meanwhile
			return err
		}
	}
	return nil
}

func (p *packer) writeHeader(entry string, info fs.FileInfo, target string) error {
	header, err := tar.FileInfoHeader(nameless{info}, filepath.ToSlash(target))
	if err != nil {
		return err
	}
	if header.Name = entry; info.IsDir() {
		header.Name += "/"
	}
	return p.archive.WriteHeader(header)
}

// nameless keeps package tar from looking up the names of owners, which differ between the two sides.
type nameless struct{ fs.FileInfo }

func (nameless) Uname() (string, error) { return "", nil }
func (nameless) Gname() (string, error) { return "", nil }
