package archive

import (
	"archive/tar"
	"bufio"
	"errors"
	"io"
	"io/fs"
	"path"
	"path/filepath"
	"strings"
)

// PackOptions control a [Packer]. By default it packs directories, regular files and symbolic links, with numeric owners.
type PackOptions struct {
	// Omit reports the names in a tree to leave out, with all below them. It is not called for the top.
	Omit func(name string) bool
	// Edit may change a header before it is written. Times are rounded to seconds unless it sets a format.
	Edit func(*tar.Header, fs.FileInfo)
	// HardLinks packs the content of a regular file once, and its further names as hard links.
	HardLinks bool
	// Special also packs named pipes and devices. Tar cannot store sockets.
	Special bool
	// Live tolerates a process that writes to the tree: a deleted file is left out, and a growing log is packed up to its former end.
	Live bool
}

// Packer writes files as a tar archive, in the order of their names. After an error the caller must not call Close: the missing end marker
// tells the reader that the archive is incomplete.
type Packer struct {
	options  PackOptions
	buffered *bufio.Writer
	out      *tar.Writer
	// links has the first entry of each file with several hard links.
	links map[[2]uint64]string
}

// NewPacker returns a Packer that writes to a stream.
func NewPacker(to io.Writer, options PackOptions) *Packer {
	buffered := bufio.NewWriterSize(to, 64<<10)
	return &Packer{options: options, buffered: buffered, out: tar.NewWriter(buffered), links: map[[2]uint64]string{}}
}

// Add packs the file or directory top of a tree under the name as. If as is "", a directory's content is packed without an entry for the
// directory. It follows no symbolic link below top. Its errors are of type [EntryError].
func (p *Packer) Add(tree fs.FS, top, as string) error {
	return walk(tree, top, func(name string, file fs.DirEntry, err error) error {
		entry, isTop := as, name == top
		if !isTop {
			entry = path.Join(as, strings.TrimPrefix(name, top+"/"))
		}
		switch {
		case err != nil || entry == "":
		case depth(entry) > MaxDepth:
			err = errTooDeep
		case isTop || p.options.Omit == nil || !p.options.Omit(name):
			err = p.addEntry(tree, name, entry, file)
		case file.IsDir():
			return fs.SkipDir
		}
		// A directory is visited again if it cannot be listed completely.
		if err == nil || p.options.Live && errors.Is(err, fs.ErrNotExist) && (!isTop || file != nil && file.IsDir()) {
			return nil
		}
		return &EntryError{Name: path.Clean(entry), Err: err}
	}, 0)
}

// AddEmpty packs an entry that has no content and is in no tree. Edit does not apply.
func (p *Packer) AddEmpty(header *tar.Header) error { return p.out.WriteHeader(header) }

// Close writes the end marker. It does not close the stream.
func (p *Packer) Close() error { return errors.Join(p.out.Close(), p.buffered.Flush()) }

func (p *Packer) addEntry(tree fs.FS, name, entry string, file fs.DirEntry) error {
	info, err := file.Info()
	if err != nil {
		return err
	}
	switch mode := info.Mode(); {
	case mode.IsRegular():
		return p.addFile(tree, name, entry, info)
	case mode.IsDir():
		return p.writeHeader(entry+"/", info, "")
	case mode&fs.ModeSymlink != 0:
		target, err := fs.ReadLink(tree, name)
		if err != nil {
			return err
		}
		return p.writeHeader(entry, info, filepath.ToSlash(target))
	case p.options.Special && mode&fs.ModeSocket == 0:
		return p.writeHeader(entry, info, "")
	}
	return nil
}

var errChanged = errors.New("the file changed while it was read: stop the process that writes it")

func (p *Packer) addFile(tree fs.FS, name, entry string, info fs.FileInfo) error {
	if id, linked := inodeOf(info); linked && p.links[id] != "" {
		return p.out.WriteHeader(&tar.Header{Typeflag: tar.TypeLink, Name: entry, Linkname: p.links[id]})
	}
	file, err := tree.Open(name)
	if err != nil {
		return err
	}
	defer file.Close()
	if info, err = file.Stat(); err != nil { // the file may have been replaced since its directory was listed
		return err
	} else if !info.Mode().IsRegular() {
		return errChanged
	}
	if id, linked := inodeOf(info); linked && p.options.HardLinks {
		p.links[id] = entry
	}
	if err := p.writeHeader(entry, info, ""); err != nil {
		return err
	}
	var content io.Reader = file
	if p.options.Live {
		content = io.LimitReader(file, info.Size())
	}
	n, err := io.Copy(p.out, content)
	if errors.Is(err, tar.ErrWriteTooLong) || err == nil && n != info.Size() {
		return errChanged
	}
	return err
}

func (p *Packer) writeHeader(entry string, info fs.FileInfo, target string) error {
	header, err := tar.FileInfoHeader(nameless{info}, target)
	if err != nil {
		return err
	}
	header.Name = entry
	if p.options.Edit != nil {
		p.options.Edit(header, info)
	}
	return p.out.WriteHeader(header)
}

// nameless keeps package tar from looking up the names of owners, which differ between machines and containers.
type nameless struct{ fs.FileInfo }

func (nameless) Uname() (string, error) { return "", nil }
func (nameless) Gname() (string, error) { return "", nil }
