package filecopy

import (
	"archive/tar"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path"
	"path/filepath"
	"strings"

	"shoal/internal/archive"
)

// Unpack copies an archive of [Pack] into destination if that is a directory, and otherwise to that name, by the rules of [archive.Merge].
// owner is that of [archive.Portable].
func Unpack(from io.Reader, system FileSystem, destination string, owner archive.Owner) error {
	reader := tar.NewReader(from)
	first, err := reader.Next()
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
	entries := &renamer{Reader: reader, first: first, top: top, name: name}
	return plainEntry(archive.Merge(root, entries, archive.Portable{Root: root, Owner: owner}))
}

// Extract copies the entries of any archive into a directory.
func Extract(from io.Reader, system FileSystem, dir string, owner archive.Owner) error {
	root, err := system.OpenRoot(dir)
	if err != nil {
		return plain(dir, err)
	}
	defer root.Close()
	reader := tar.NewReader(from)
	first, err := reader.Next()
	if err != nil {
		return fmt.Errorf("the input is not an uncompressed tar archive: %w", err)
	}
	entries := &renamer{Reader: reader, first: first, top: ".", name: "."}
	return plainEntry(archive.Merge(root, entries, archive.Portable{Root: root, Owner: owner}))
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

// renamer gives the entries of an archive their names in the destination: the entry top becomes name.
type renamer struct {
	*tar.Reader
	first     *tar.Header // was read already
	top, name string
}

// Next implements archive.Entries.
func (r *renamer) Next() (header *tar.Header, err error) {
	if r.first != nil {
		header = r.first
		r.first = nil
	} else if header, err = r.Reader.Next(); err != nil {
		return nil, fmt.Errorf("read the archive: %w", err)
	}
	entry := header.Name
	switch header.Typeflag {
	case tar.TypeXGlobalHeader:
		return header, nil
	case tar.TypeLink:
		header.Linkname, err = r.place(header.Linkname)
	case tar.TypeDir, tar.TypeSymlink, tar.TypeReg, tar.TypeGNUSparse:
	default:
		err = errors.New("only files, directories and links can be copied")
	}
	if err == nil {
		header.Name, err = r.place(entry)
	}
	if err != nil {
		return nil, plain(entry, err)
	}
	return header, nil
}

// place returns where an entry goes. No entry may leave the top entry.
func (r *renamer) place(entry string) (string, error) {
	below := strings.TrimPrefix(path.Clean(entry), "/")
	if r.top != "." {
		rest, found := strings.CutPrefix(below+"/", r.top+"/")
		if !found {
			return "", errors.New("the entry is outside the copied path")
		}
		below = path.Clean("./" + rest)
	}
	if below != "" && !filepath.IsLocal(below) {
		return "", errors.New("the entry is outside the copied path")
	}
	return filepath.ToSlash(filepath.Join(r.name, below)), nil // on Windows, a backslash separates directories too
}
