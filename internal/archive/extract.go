package archive

import (
	"archive/tar"
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path"
	"slices"

	"shoal/internal/sparse"
	"shoal/internal/warning"
)

// System does what depends on the operating system and on the caller's privileges. Names are relative to the root.
type System interface {
	// SetMetadata gives a file the owner, mode, time and extended attributes of a header. It must not follow a symbolic link.
	SetMetadata(name string, header *tar.Header) error
	// CreateSpecial creates a named pipe or a whiteout of overlayfs, the character device 0:0. It returns errors.ErrUnsupported to skip one.
	CreateSpecial(header *tar.Header) error
	// Reserve is called before a file is created and before bytes are written. Its error stops the extraction.
	Reserve(bytes int) error
}

// Options control [Extract].
type Options struct {
	// OutsideLinks allows symbolic links whose target is outside the root. They are stored, and never followed.
	OutsideLinks bool
	// Unique refuses an entry whose file exists, as two names do on a case-insensitive file system. Otherwise the later entry wins, as with tar.
	Unique bool
}

// Totals count the entries of an archive except its root, and the bytes of its regular files.
type Totals struct {
	Files int64 `json:"files"`
	Bytes int64 `json:"bytes"`
	// Warning names the special files that were skipped. Devices always are.
	Warning string `json:"warning,omitempty"`
}

// Entries is a tar.Reader, or a filter of one.
type Entries interface {
	Next() (*tar.Header, error)
	io.Reader
}

type extractor struct {
	Options
	root    *os.Root
	system  System
	merging bool
	// directories are those known to exist, with a nil header if they keep their metadata. The others get it last, because a directory may be
	// read-only, and new entries change its time.
	directories map[string]*tar.Header
	skipped     map[string]bool
	buffer      []byte
}

// Extract writes an uncompressed tar archive into an empty root, and reads from to its end. After an error the caller deletes what was written.
func Extract(root *os.Root, from io.Reader, system System, options Options) (Totals, error) {
	x := &extractor{Options: options, root: root, system: system}
	return x.extract(newReader(from))
}

func (x *extractor) extract(entries Entries) (totals Totals, err error) {
	x.directories = map[string]*tar.Header{".": nil}
	x.skipped = map[string]bool{}
	x.buffer = make([]byte, 256<<10)
	for {
		header, err := nextEntry(entries)
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			return totals, err
		}
		switch err := x.create(header, entries); {
		case errors.Is(err, errSkipped):
			x.skipped[header.Name] = true
		case err != nil:
			return totals, &EntryError{header.Name, err}
		case header.Name != ".":
			delete(x.skipped, header.Name)
			totals.Files++
			totals.Bytes += header.Size
		}
	}
	if names := slices.Sorted(maps.Keys(x.skipped)); len(names) > 0 {
		totals.Warning = warning.Inherent.Textf("special files, such as devices, were skipped: %d, such as %.40q", len(names), names[0])
	}
	deepestFirst := func(a, b string) int { return cmp.Compare(depth(b), depth(a)) }
	for _, name := range slices.SortedFunc(maps.Keys(x.directories), deepestFirst) {
		if header := x.directories[name]; header != nil {
			if err := x.system.SetMetadata(name, header); err != nil {
				return totals, &EntryError{name, err}
			}
		}
	}
	return totals, nil
}

func (x *extractor) create(header *tar.Header, content io.Reader) error {
	if x.merging {
		return x.merge(header, content)
	}
	name := header.Name
	if _, isDirectory := x.directories[name]; isDirectory {
		if header.Typeflag != tar.TypeDir {
			return errors.New("the archive also has a directory of this name")
		}
		x.directories[name] = header
		return nil
	}
	if err := x.createParents(name, header); err != nil {
		return err
	}
	if err := x.system.Reserve(0); err != nil {
		return err
	}
	err := x.createEntry(header, content)
	if errors.Is(err, fs.ErrExist) && !x.Unique && header.Linkname != name {
		if err = x.root.Remove(name); err == nil {
			err = x.createEntry(header, content)
		}
	}
	if err != nil || header.Typeflag == tar.TypeDir {
		return err
	}
	return x.setFileMetadata(header)
}

func (x *extractor) setFileMetadata(header *tar.Header) error {
	if header.Typeflag == tar.TypeLink { // it has that of its target
		return nil
	}
	return x.system.SetMetadata(header.Name, header)
}

// createParents creates the directories that an archive leaves out. They belong to the owner of their first entry.
func (x *extractor) createParents(name string, child *tar.Header) error {
	parent := path.Dir(name)
	if _, exists := x.directories[parent]; exists {
		return nil
	}
	if err := x.createParents(parent, child); err != nil {
		return err
	}
	if x.merging {
		return x.mergeParent(parent)
	}
	err := x.createEntry(&tar.Header{Typeflag: tar.TypeDir, Name: parent, Mode: 0o755, Uid: child.Uid, Gid: child.Gid, ModTime: child.ModTime}, nil)
	if errors.Is(err, fs.ErrExist) {
		return notDirectory(parent)
	}
	return err
}

func notDirectory(parent string) error {
	return fmt.Errorf("its parent %.200q is a symbolic link or a file, not a directory", parent)
}

func (x *extractor) createEntry(header *tar.Header, content io.Reader) error {
	switch header.Typeflag {
	case tar.TypeDir:
		err := x.root.Mkdir(header.Name, 0o700)
		if err == nil {
			x.directories[header.Name] = header
		}
		return err
	case tar.TypeSymlink:
		if err := x.checkLink(header.Name, header.Linkname); err != nil {
			return err
		}
		return x.root.Symlink(header.Linkname, header.Name)
	case tar.TypeLink:
		return x.createHardLink(header.Name, header.Linkname)
	case tar.TypeFifo, tar.TypeChar, tar.TypeBlock:
		return x.createSpecial(header)
	default:
		file, err := x.root.OpenFile(header.Name, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
		if err != nil {
			return err
		}
		return errors.Join(x.write(file, content, header.Size), file.Close())
	}
}

var errSkipped = errors.New("the entry is skipped")

// createSpecial creates no device that can be opened. The volume of a container engine has whiteouts, which mark deleted files.
func (x *extractor) createSpecial(header *tar.Header) error {
	whiteout := header.Typeflag == tar.TypeChar && header.Devmajor == 0 && header.Devminor == 0
	if header.Typeflag != tar.TypeFifo && !whiteout {
		return errSkipped
	}
	if err := x.system.CreateSpecial(header); !errors.Is(err, errors.ErrUnsupported) {
		return err
	}
	return errSkipped
}

func (x *extractor) checkLink(name, target string) error {
	if !x.OutsideLinks && leadsOutside(name, target) {
		return fmt.Errorf("the symbolic link to %.200q leads outside the volume: pass --outside-links to keep such links", target)
	}
	return nil
}

func (x *extractor) createHardLink(name, target string) error {
	if x.skipped[target] {
		return errSkipped
	}
	info, err := x.root.Lstat(target)
	if _, direct := x.directories[path.Dir(target)]; !direct || err != nil || info.IsDir() {
		return fmt.Errorf("the hard link to %.200q names no earlier file of the archive", target)
	}
	if info.Mode()&fs.ModeSymlink != 0 { // its target is relative to the new name
		text, err := x.root.Readlink(target)
		if err := errors.Join(err, x.checkLink(name, text)); err != nil {
			return err
		}
	}
	return x.root.Link(target, name)
}

// write leaves holes for blocks of zeros, so a sparse file stays sparse. `docker cp` does not.
func (x *extractor) write(file *os.File, content io.Reader, size int64) error {
	if x.merging {
		if err := x.system.Reserve(int(size)); err != nil {
			return err
		}
		_, err := io.Copy(file, content)
		return err
	}
	for at := int64(0); at < size; at += int64(len(x.buffer)) {
		chunk := x.buffer[:min(int64(len(x.buffer)), size-at)]
		if _, err := io.ReadFull(content, chunk); err != nil {
			return err
		}
		for offset, run := range sparse.Runs(at, chunk) {
			if err := x.system.Reserve(len(run)); err != nil {
				return err
			}
			if _, err := file.WriteAt(run, offset); err != nil {
				return err
			}
		}
	}
	return file.Truncate(size)
}
