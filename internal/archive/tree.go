package archive

import (
	"errors"
	"io/fs"
	"os"
	"slices"
)

// Tree is a directory for [Packer.Add] that no name can leave. Unlike the file systems of package os, it takes names that are not UTF-8, and
// its Stat follows no symbolic link.
type Tree struct {
	Root *os.Root
	// OpenFile, if set, replaces Root.Open for regular files and directories.
	OpenFile func(name string, isDir bool) (*os.File, error)
}

func (t Tree) open(name string, isDir bool) (*os.File, error) {
	if t.OpenFile != nil {
		return t.OpenFile(name, isDir)
	}
	return t.Root.Open(name)
}

// Open opens a regular file.
func (t Tree) Open(name string) (fs.File, error) {
	file, err := t.open(name, false)
	if err != nil {
		return nil, err
	}
	return file, nil
}

// Stat is Lstat.
func (t Tree) Stat(name string) (fs.FileInfo, error) { return t.Root.Lstat(name) }

// Lstat implements fs.ReadLinkFS.
func (t Tree) Lstat(name string) (fs.FileInfo, error) { return t.Root.Lstat(name) }

// ReadLink implements fs.ReadLinkFS.
func (t Tree) ReadLink(name string) (string, error) { return t.Root.Readlink(name) }

// ReadDir implements fs.ReadDirFS. If files are deleted meanwhile, it returns all others, and fs.ErrNotExist.
func (t Tree) ReadDir(name string) (entries []fs.DirEntry, deleted error) {
	dir, err := t.open(name, true)
	if err != nil {
		return nil, err
	}
	defer dir.Close()
	children, err := dir.Readdirnames(-1)
	if err != nil {
		return nil, err
	}
	slices.Sort(children)
	for _, child := range children {
		switch info, err := t.Root.Lstat(name + "/" + child); {
		case errors.Is(err, fs.ErrNotExist):
			deleted = err
		case err != nil:
			return nil, err
		default:
			entries = append(entries, fs.FileInfoToDirEntry(info))
		}
	}
	return entries, deleted
}
