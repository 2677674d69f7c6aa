package images

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"

	"github.com/klauspost/compress/zstd"
)

// maxDocument bounds the manifests and configurations that are read into memory.
const maxDocument = 16 << 20

var (
	gzipMagic  = []byte{0x1f, 0x8b}
	zstdMagic  = []byte{0x28, 0xb5, 0x2f, 0xfd}
	utf16Magic = []byte{0xff, 0xfe}
)

// files opens the files of an archive or of a layout directory by their slash-separated names. A missing file gives fs.ErrNotExist.
type files func(name string) (*io.SectionReader, error)

func (f files) read(name string) ([]byte, error) {
	file, err := f(name)
	if err != nil {
		return nil, err
	}
	if file.Size() > maxDocument {
		return nil, fmt.Errorf("%s is larger than %d MiB", name, maxDocument>>20)
	}
	return io.ReadAll(file)
}

func (f files) has(name string) bool {
	_, err := f(name)
	return err == nil
}

// directoryFiles serves an unpacked layout.
func (s *Source) directoryFiles(dir string) files {
	opened := map[string]*io.SectionReader{}
	return func(name string) (*io.SectionReader, error) {
		if whole, ok := opened[name]; ok {
			return reopen(whole), nil
		}
		file, err := os.OpenInRoot(dir, filepath.FromSlash(name))
		if err != nil {
			return nil, err
		}
		s.files = append(s.files, file)
		info, err := file.Stat()
		if err != nil {
			return nil, err
		}
		opened[name] = io.NewSectionReader(file, 0, info.Size())
		return reopen(opened[name]), nil
	}
}

// reopen returns a reader of the same bytes with its own position.
func reopen(section *io.SectionReader) *io.SectionReader {
	return io.NewSectionReader(section, 0, section.Size())
}

func hasPrefix(content io.ReaderAt, magic []byte) bool {
	head := make([]byte, len(magic))
	n, _ := content.ReadAt(head, 0) // a shorter file has another prefix
	return bytes.Equal(head[:n], magic)
}

// spool copies a stream to a temporary file, because an archive's index may come last.
func (s *Source) spool(stream io.Reader) (*os.File, error) {
	file, err := s.tempFile()
	if err != nil {
		return nil, err
	}
	_, err = io.Copy(file, stream)
	return file, err
}

// decompressed returns file itself unless it is compressed with gzip or zstd.
func (s *Source) decompressed(file *os.File) (*os.File, error) {
	whole := io.NewSectionReader(file, 0, 1<<62)
	switch {
	case hasPrefix(file, gzipMagic):
		plain, err := gzip.NewReader(whole)
		if err != nil {
			return nil, err
		}
		return s.spool(plain)
	case hasPrefix(file, zstdMagic):
		plain, err := zstd.NewReader(whole)
		if err != nil {
			return nil, err
		}
		defer plain.Close()
		return s.spool(plain)
	}
	return file, nil
}

// tarFiles indexes an archive in one pass. `docker save` writes a repeated layer as a link, so links are followed.
func tarFiles(file io.ReaderAt, size int64) (files, error) {
	whole := io.NewSectionReader(file, 0, size)
	archive := tar.NewReader(whole)
	regular, links := map[string]*io.SectionReader{}, map[string]string{}
	for {
		header, err := archive.Next()
		switch {
		case errors.Is(err, io.EOF):
			return followLinks(regular, links), nil
		case err != nil && len(regular) == 0:
			return nil, errNoImage
		case err != nil:
			return nil, fmt.Errorf("the archive is truncated or damaged: %w", err)
		}
		switch name := path.Clean(header.Name); header.Typeflag {
		case tar.TypeReg:
			offset, _ := whole.Seek(0, io.SeekCurrent) // asking for the position does not fail
			regular[name] = io.NewSectionReader(file, offset, header.Size)
		case tar.TypeSymlink:
			links[name] = path.Join(path.Dir(name), header.Linkname)
		case tar.TypeLink:
			links[name] = path.Clean(header.Linkname)
		}
	}
}

func followLinks(regular map[string]*io.SectionReader, links map[string]string) files {
	return func(name string) (*io.SectionReader, error) {
		target := path.Clean(name)
		for range len(links) + 1 {
			if file, ok := regular[target]; ok {
				return reopen(file), nil
			}
			target = links[target]
		}
		return nil, fmt.Errorf("the archive lacks %s: %w", name, fs.ErrNotExist)
	}
}
