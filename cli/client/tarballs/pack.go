package tarballs

import (
	"archive/tar"
	"bufio"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
)

// packer writes a directory as an archive. It follows no symbolic link.
type packer struct {
	// uid and gid replace the owners of the files, unless they are -1.
	uid, gid int
	// links has the first name of each file with several hard links.
	links map[[2]uint64]string
}

func newPacker(owner string) (*packer, error) {
	p := &packer{uid: -1, gid: -1, links: map[[2]uint64]string{}}
	if owner == "" {
		return p, nil
	}
	user, group, _ := strings.Cut(owner, ":")
	uid, badUser := strconv.ParseUint(user, 10, 32)
	gid, badGroup := strconv.ParseUint(group, 10, 32)
	if badUser != nil || badGroup != nil {
		return nil, fmt.Errorf("--owner %q is not UID:GID, such as 999:999", owner)
	}
	p.uid = int(uid)
	p.gid = int(gid)
	return p, nil
}

func (p *packer) pack(dir string, to io.Writer) error {
	dir, err := filepath.EvalSymlinks(dir)
	if err != nil {
		return err
	}
	root, err := os.OpenRoot(dir)
	if err != nil {
		return err
	}
	defer root.Close()
	buffered := bufio.NewWriterSize(to, 64<<10)
	w := tar.NewWriter(buffered)
	err = filepath.WalkDir(dir, func(path string, _ fs.DirEntry, failed error) error { // package fs refuses names that are not UTF-8
		name, err := filepath.Rel(dir, path)
		if err := errors.Join(failed, err); err != nil {
			return err
		}
		if err := p.add(w, root, name); err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
		return nil
	})
	if err != nil {
		return err
	}
	if err := w.Close(); err != nil {
		return err
	}
	return buffered.Flush()
}

func (p *packer) add(w *tar.Writer, root *os.Root, name string) error {
	info, err := root.Lstat(name)
	if err != nil || info.Mode()&fs.ModeSocket != 0 {
		return err
	}
	target := ""
	if info.Mode()&fs.ModeSymlink != 0 {
		if target, err = root.Readlink(name); err != nil {
			return err
		}
	}
	header, err := tar.FileInfoHeader(nameless{info}, filepath.ToSlash(target))
	if err != nil {
		return err
	}
	header.Name = filepath.ToSlash(name)
	header.Format = tar.FormatPAX
	if p.uid >= 0 {
		header.Uid = p.uid
		header.Gid = p.gid
	}
	if id, linked := inodeOf(info); linked && p.links[id] != "" {
		return w.WriteHeader(&tar.Header{Typeflag: tar.TypeLink, Name: header.Name, Linkname: p.links[id]})
	} else if linked {
		p.links[id] = header.Name
	}
	if err := w.WriteHeader(header); err != nil || !info.Mode().IsRegular() {
		return err
	}
	file, err := root.Open(name)
	if err != nil {
		return err
	}
	defer file.Close()
	n, err := io.Copy(w, file)
	if errors.Is(err, tar.ErrWriteTooLong) || err == nil && n != header.Size {
		return errors.New("the file changed while it was read: stop the program that writes it")
	}
	return err
}

// nameless keeps package tar from looking up the names of owners, which mean nothing in a container.
type nameless struct{ fs.FileInfo }

func (nameless) Uname() (string, error) { return "", nil }
func (nameless) Gname() (string, error) { return "", nil }
