package filetree

import (
	"archive/tar"
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http/httputil"
	"os"
	"path"
	"strings"

	"golang.org/x/sys/unix"

	"shoal/internal/archive"
	"shoal/internal/diskspace"
)

// ImportOptions control [Import].
type ImportOptions struct {
	// Replace allows an import into a tree that has files.
	Replace bool `json:"replace,omitempty"`
	// OutsideLinks is that of archive.Options.
	OutsideLinks bool `json:"outsideLinks,omitempty"`
	// Data puts the files where the services of a Compose project see them.
	Data bool `json:"data,omitempty"`
}

// SendArchive writes the input of [Import]: a line with the options, then the archive in HTTP's chunked encoding. Its last chunk is only written
// if the archive was read without an error, which a closed pipe or connection cannot tell.
func SendArchive(to io.Writer, options ImportOptions, tarball io.Reader) error {
	if err := json.NewEncoder(to).Encode(options); err != nil {
		return err
	}
	chunks := httputil.NewChunkedWriter(to)
	if _, err := io.Copy(chunks, tarball); err != nil {
		return err
	}
	return chunks.Close()
}

// Import replaces a tree with the archive that [SendArchive] sends. The old files stay until the new ones are complete and synced, so both
// need space at once. After a crash, [Settle] leaves either all of the old files or all of the new.
func Import(dir string, from io.Reader) (totals archive.Totals, err error) {
	buffered := bufio.NewReader(from)
	var options ImportOptions
	line, err := buffered.ReadSlice('\n')
	if err != nil || json.Unmarshal(line, &options) != nil {
		return totals, archive.ErrIncomplete
	}
	v, err := lockVolume(dir)
	if err != nil {
		return totals, err
	}
	defer v.close()
	if err := v.settle(); err != nil {
		return totals, err
	}
	if empty, err := v.isEmpty(); err != nil {
		return totals, err
	} else if !empty && !options.Replace {
		return totals, errors.New("it has files, which the import would delete: pass --replace")
	}
	if err := v.createWorkDir(); err != nil {
		return totals, err
	}
	totals, err = v.stage(httputil.NewChunkedReader(buffered), options)
	if _, absent := v.root.Lstat(path.Join(staging, workDir)); err == nil && absent == nil {
		err = fmt.Errorf("the archive has a file named %s, which is reserved", workDir)
	}
	if err == nil {
		err = v.advance(staging, staged)
	}
	if errors.Is(err, unix.ENOSPC) {
		err = fmt.Errorf("%w: the old and the new files must fit at the same time", err)
	}
	return totals, errors.Join(err, v.settle())
}

// stage extracts an archive into the directory staging. Without an entry for the root, the replaced directory's metadata stays.
func (v volume) stage(tarball io.Reader, options ImportOptions) (totals archive.Totals, err error) {
	if err := v.root.Mkdir(staging, 0o700); err != nil {
		return totals, err
	}
	if !options.Data {
		return v.extract(tarball, options, staging, ".")
	}
	target := path.Join(staging, dataDir)
	if err := v.root.Mkdir(target, 0o700); err != nil {
		return totals, err
	}
	model := "."
	if info, err := v.root.Lstat(dataDir); err == nil && info.IsDir() {
		model = dataDir
	}
	if totals, err = v.extract(tarball, options, target, model); err != nil {
		return totals, err
	}
	return totals, errors.Join(v.stageSyncState(), v.copyMetadata(".", staging))
}

// extract fills the empty directory target, which gets the metadata of model unless the archive has its own.
func (v volume) extract(tarball io.Reader, options ImportOptions, target, model string) (totals archive.Totals, err error) {
	root, err := v.root.OpenRoot(target)
	if err != nil {
		return totals, err
	}
	defer root.Close()
	if err := inDirectory(root, ".", clearAttributes); err != nil { // new files would inherit a default ACL
		return totals, err
	}
	system := &stagingSystem{root: root, allowance: diskspace.Allowance{File: v.fd()}}
	if system.shared, err = v.sharesDisk(); err != nil {
		return totals, err
	}
	totals, err = archive.Extract(root, tarball, system, archive.Options{OutsideLinks: options.OutsideLinks})
	totals.Warning = strings.Trim(totals.Warning+"; "+system.unstored.Warning(), "; ")
	if err != nil || system.hasRoot {
		return totals, err
	}
	return totals, v.copyMetadata(model, target)
}

// sharesDisk reports whether a volume is a directory of a larger file system, and not the root of its own.
func (v volume) sharesDisk() (bool, error) {
	var own, parent unix.Stat_t
	err := errors.Join(unix.Fstat(v.fd(), &own), unix.Fstatat(v.fd(), "..", &parent, 0))
	return own.Dev == parent.Dev, err
}

// stagingSystem implements archive.System.
type stagingSystem struct {
	root      *os.Root
	allowance diskspace.Allowance
	shared    bool
	hasRoot   bool
	unstored  Unstored
}

func (s *stagingSystem) SetMetadata(name string, header *tar.Header) error {
	if _, marked := header.PAXRecords[attributeRecord+workMark]; marked {
		return fmt.Errorf("the extended attribute %s is reserved", workMark)
	}
	s.hasRoot = s.hasRoot || name == "."
	return inDirectory(s.root, path.Dir(name), func(dir int) error { return setMetadata(dir, entryOf(path.Base(name), header), &s.unstored) })
}

func (s *stagingSystem) CreateSpecial(header *tar.Header) error {
	e := entryOf(path.Base(header.Name), header)
	return inDirectory(s.root, path.Dir(header.Name), func(dir int) error { return unix.Mknodat(dir, e.Name, e.Mode&unix.S_IFMT|0o600, 0) })
}

// Reserve leaves the reserve of a shared disk free.
func (s *stagingSystem) Reserve(bytes int) error {
	if !s.shared {
		return nil
	}
	return s.allowance.Take(bytes)
}

func inDirectory(root *os.Root, name string, use func(dir int) error) error {
	dir, err := root.OpenFile(name, os.O_RDONLY|unix.O_DIRECTORY, 0)
	if err != nil {
		return err
	}
	defer dir.Close()
	return use(int(dir.Fd()))
}
