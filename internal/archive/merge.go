package archive

import (
	"archive/tar"
	"crypto/rand"
	"errors"
	"io"
	"os"
	"path"
)

// Merge is [Extract] for a root that has files, by the rules of `docker cp`. A file is replaced only when its new content is complete, and
// existing directories keep their owner and mode. Symbolic links may lead anywhere, and files get no holes. Merge stops at io.EOF from entries,
// so it needs no end marker. After an error, the complete files stay.
func Merge(root *os.Root, entries Entries, system System) error {
	x := &extractor{Options: Options{OutsideLinks: true}, root: root, system: system, merging: true}
	_, err := x.extract(entries)
	return err
}

func (x *extractor) merge(header *tar.Header, content io.Reader) error {
	if err := x.createParents(header.Name, header); err != nil {
		return err
	}
	old, err := x.root.Lstat(header.Name)
	switch isDir := header.Typeflag == tar.TypeDir; {
	case err == nil && isDir != old.IsDir():
		return errors.New("a file and a directory cannot replace each other")
	case err == nil && isDir:
		return nil
	case isDir:
		return x.createEntry(header, nil)
	case header.Typeflag == tar.TypeLink: // the target may be a file that the root had before
		if err := x.createParents(header.Linkname, header); err != nil {
			return err
		}
	}
	partial := *header
	partial.Name = path.Join(path.Dir(header.Name), ".partial-"+rand.Text())
	defer x.root.Remove(partial.Name) //nolint:errcheck // after the rename it does not exist
	if err := x.createEntry(&partial, content); err != nil {
		return err
	}
	if err := x.setFileMetadata(&partial); err != nil {
		return err
	}
	return x.root.Rename(partial.Name, header.Name)
}

// mergeParent accepts an existing directory. One that it creates belongs to this process.
func (x *extractor) mergeParent(name string) error {
	if info, err := x.root.Lstat(name); err == nil && !info.IsDir() {
		return notDirectory(name)
	}
	x.directories[name] = nil
	return x.root.MkdirAll(name, 0o755)
}
