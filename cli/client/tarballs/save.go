package tarballs

import (
	"archive/tar"
	"cmp"
	"compress/gzip"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/klauspost/compress/zstd"

	"shoal/cli/client/stdio"
	"shoal/internal/archive"
	"shoal/internal/atomicfile"
	"shoal/internal/warning"
)

// Save stores the archive that write produces: on standard output for "-", in a file if the target's name is that of an archive, and otherwise
// in a new or empty directory. The file or directory appears only when it is complete. force allows it to replace a file.
func Save(target string, force bool, std stdio.Streams, write func(io.Writer) error) error {
	switch extension := strings.ToLower(filepath.Ext(target)); extension {
	case ".tar", ".gz", ".tgz", ".zst", ".tzst":
		return saveFile(target, extension, force, write)
	case ".xz", ".txz", ".bz2", ".tbz2", ".zip":
		return fmt.Errorf("%s files cannot be written: use .tar.gz or .tar.zst, or pipe the output of - through another program", extension)
	}
	switch {
	case target == "":
		return errors.New("the target's name is empty")
	case target != "-":
		return saveDirectory(target, std, write)
	case stdio.IsTerminal(std.Out):
		return errors.New("standard output is a terminal: name a file, or redirect the output")
	}
	return write(std.Out)
}

func saveFile(name, extension string, force bool, write func(io.Writer) error) error {
	if _, err := os.Lstat(name); err == nil && !force {
		return fmt.Errorf("%s exists: choose another name, or replace it with --force", name)
	}
	file, err := atomicfile.CreateShared(name)
	if err != nil {
		return err
	}
	var compressor io.WriteCloser
	switch extension {
	case ".gz", ".tgz":
		compressor, err = gzip.NewWriterLevel(file, gzip.BestSpeed)
	case ".zst", ".tzst":
		compressor, err = zstd.NewWriter(file)
	default:
		err = write(file)
	}
	if compressor != nil && err == nil {
		err = errors.Join(write(compressor), compressor.Close())
	}
	if err != nil {
		return errors.Join(err, file.Abort())
	}
	return file.Commit(atomicfile.Durable) // the user may delete the claim next
}

func saveDirectory(dir string, std stdio.Streams, write func(io.Writer) error) error {
	dir, err := filepath.Abs(dir)
	if err != nil {
		return err
	}
	if entries, err := os.ReadDir(dir); len(entries) > 0 || err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("%s exists and is not an empty directory: choose another name, or one that ends in .tar for a file", dir)
	}
	partial, err := os.MkdirTemp(filepath.Dir(dir), filepath.Base(dir)+atomicfile.Partial)
	if err != nil {
		return err
	}
	system := &userSystem{}
	if err = system.extract(partial, write); err == nil {
		_ = os.Remove(dir) // it is empty, or the rename fails
		err = os.Rename(partial, dir)
	}
	if err != nil {
		return errors.Join(err, os.RemoveAll(partial))
	}
	if system.lostOwners {
		fmt.Fprintln(std.Err,
			warning.Inherent.Sentencef("only root keeps the owners of the files in a directory. A .tar file keeps them for every user."))
	}
	if system.warning != "" {
		fmt.Fprintln(std.Err, warning.Relayed.Sentencef("%s. A .tar file keeps them.", system.warning))
	}
	return nil
}

// userSystem keeps owners if this process is root, and otherwise notes that they are lost.
type userSystem struct {
	archive.Portable
	lostOwners bool
	warning    string
}

func (s *userSystem) extract(dir string, write func(io.Writer) error) (err error) {
	if s.Root, err = os.OpenRoot(dir); err != nil {
		return err
	}
	defer s.Root.Close()
	if os.Geteuid() == 0 {
		s.Owner = archive.KeepOwner
	}
	from, to := io.Pipe()
	written := make(chan error, 1)
	go func() {
		err := write(to)
		_ = to.CloseWithError(err)
		written <- err
	}()
	totals, err := archive.Extract(s.Root, from, s, archive.Options{OutsideLinks: true, Unique: true})
	s.warning = totals.Warning
	_ = from.Close()
	if failed := <-written; !errors.Is(failed, io.ErrClosedPipe) {
		return cmp.Or(failed, err)
	}
	return err
}

func (s *userSystem) SetMetadata(name string, header *tar.Header) error {
	s.lostOwners = s.lostOwners || s.Owner == nil && header.Uid != os.Geteuid()
	return s.Portable.SetMetadata(name, header)
}
