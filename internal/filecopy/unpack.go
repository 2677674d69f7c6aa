package filecopy

import (
	"archive/tar"
	"crypto/rand"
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

// Owner returns the owner of a new file. With a nil Owner, files belong to the process, and lose their setuid and setgid bits.
type Owner func(*tar.Header) (uid, gid int)

// KeepOwner is the Owner that the archive names.
func KeepOwner(header *tar.Header) (uid, gid int) { return header.Uid, header.Gid }

// Unpack copies an archive of [Pack] into destination if that is a directory, and otherwise to that name. A file is replaced only when its new
// content is complete. Existing directories keep their owner and mode.
func Unpack(from io.Reader, system FileSystem, destination string, owner Owner) error {
	archive := tar.NewReader(from)
	first, err := archive.Next()
	if err != nil {
		return fmt.Errorf("read the archive: %w", err)
	}
	top := path.Clean(first.Name)
	if strings.Contains(top, "/") || top == ".." {
		return fmt.Errorf("the archive begins with %q", first.Name)
	}
	dir, name, err := locate(system, destination, top, first.Typeflag == tar.TypeDir)
	if err != nil {
		return err
	}
	root, err := system.OpenRoot(dir)
	if err != nil {
		return plain(destination, err)
	}
	defer root.Close()
	u := &unpacker{root: root, owner: owner, top: top, name: name}
	return u.all(archive, first)
}

// Extract copies the entries of any archive into a directory.
func Extract(from io.Reader, system FileSystem, dir string, owner Owner) error {
	root, err := system.OpenRoot(dir)
	if err != nil {
		return plain(dir, err)
	}
	defer root.Close()
	archive := tar.NewReader(from)
	first, err := archive.Next()
	if err != nil {
		return fmt.Errorf("the input is not an uncompressed tar archive: %w", err)
	}
	u := &unpacker{root: root, owner: owner, top: ".", name: "."}
	return u.all(archive, first)
}

// locate returns the directory and the name that the top entry gets.
func locate(system FileSystem, destination, top string, isDir bool) (dir, name string, err error) {
	resolved, err := system.Resolve(destination)
	switch {
	case errors.Is(err, fs.ErrNotExist) && !isDir && (endsInSlash(destination) || filepath.Base(destination) == "."):
		return "", "", fmt.Errorf("the directory %s does not exist", destination)
	case errors.Is(err, fs.ErrNotExist):
		return filepath.Dir(filepath.Clean(destination)), filepath.Base(filepath.Clean(destination)), nil
	case err != nil:
		return "", "", plain(destination, err)
	}
	if root, err := system.OpenRoot(resolved); err == nil {
		return resolved, top, root.Close()
	}
	if isDir || endsInSlash(destination) {
		return "", "", fmt.Errorf("%s is not a directory", destination)
	}
	return filepath.Dir(resolved), filepath.Base(resolved), nil
}

type unpacker struct {
	root  *os.Root
	owner Owner
	// The entry top becomes name.
	top, name string
	// created are the new directories. They get their mode last, because it may forbid writing.
	created []*tar.Header
}

func (u *unpacker) all(archive *tar.Reader, header *tar.Header) error {
	for {
		if err := u.add(header, archive); err != nil {
			return plain(header.Name, err)
		}
		var err error
		if header, err = archive.Next(); errors.Is(err, io.EOF) {
			break
		} else if err != nil {
			return fmt.Errorf("read the archive: %w", err)
		}
	}
	for _, dir := range slices.Backward(u.created) {
		if err := u.setMetadata(dir.Name, dir); err != nil {
			return plain(dir.Name, err)
		}
	}
	return nil
}

// place returns where an entry goes. No entry may leave the top entry, by its name or through a symbolic link.
func (u *unpacker) place(entry string) (string, error) {
	below := strings.TrimPrefix(path.Clean(entry), "/")
	if u.top != "." {
		rest, found := strings.CutPrefix(below+"/", u.top+"/")
		if !found {
			return "", errors.New("the entry is outside the copied path")
		}
		below = path.Clean("./" + rest)
	}
	if below != "" && !filepath.IsLocal(below) {
		return "", errors.New("the entry is outside the copied path")
	}
	name := filepath.Join(u.name, below)
	for dir := filepath.Dir(name); dir != "."; dir = filepath.Dir(dir) {
		if info, err := u.root.Lstat(dir); err == nil && !info.IsDir() {
			return "", fmt.Errorf("%s is a file or a symbolic link, not a directory", dir)
		}
	}
	return name, u.root.MkdirAll(filepath.Dir(name), 0o755)
}

func (u *unpacker) add(header *tar.Header, content io.Reader) error {
	if header.Typeflag == tar.TypeXGlobalHeader { // as `git archive` writes
		return nil
	}
	name, err := u.place(header.Name)
	if err != nil {
		return err
	}
	old, err := u.root.Lstat(name)
	switch isDir := header.Typeflag == tar.TypeDir; {
	case err == nil && isDir != old.IsDir():
		return errors.New("a file and a directory cannot replace each other")
	case err == nil && isDir:
		return nil
	case isDir:
		created := *header
		created.Name = name
		u.created = append(u.created, &created)
		return u.root.Mkdir(name, 0o700)
	}
	partial := filepath.Join(filepath.Dir(name), ".partial-"+rand.Text())
	defer u.root.Remove(partial) //nolint:errcheck // after the rename it does not exist
	if err := u.create(partial, header, content); err != nil {
		return err
	}
	return u.root.Rename(partial, name)
}

func (u *unpacker) create(name string, header *tar.Header, content io.Reader) (err error) {
	switch header.Typeflag {
	case tar.TypeLink:
		target, err := u.place(header.Linkname)
		if err != nil {
			return err
		}
		return u.root.Link(target, name)
	case tar.TypeSymlink:
		err = u.root.Symlink(header.Linkname, name)
	case tar.TypeReg, tar.TypeGNUSparse:
		var file *os.File
		if file, err = u.root.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600); err == nil {
			_, err = io.Copy(file, content)
			err = errors.Join(err, file.Close())
		}
	default:
		err = errors.New("only files, directories and links can be copied")
	}
	if err != nil {
		return err
	}
	return u.setMetadata(name, header)
}

func (u *unpacker) setMetadata(name string, header *tar.Header) error {
	mode := header.FileInfo().Mode()
	if u.owner == nil {
		mode &^= fs.ModeSetuid | fs.ModeSetgid
	} else {
		uid, gid := u.owner(header)
		if err := u.root.Lchown(name, uid, gid); err != nil {
			return err
		}
	}
	if header.Typeflag == tar.TypeSymlink {
		return nil
	}
	return errors.Join(u.root.Chtimes(name, header.ModTime, header.ModTime), u.root.Chmod(name, mode))
}
