package images

import (
	"archive/tar"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"strings"
	"time"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/types"

	"shoal/internal/archive"
	"shoal/internal/rules/annotations"
)

// Selection says what of a directory goes into an image. Paths are relative and have slashes.
type Selection struct {
	// Omit reports the entries to leave out, with all below them.
	Omit func(name string) bool
	// Create lists empty files, and directories with a final slash, that are added unless they exist.
	Create []string
	// FileName is the name in the image if the source is a file instead of a directory.
	FileName string
	// Owner, if set, returns the owner and mode of an entry in the image. It gets the mode that the entry has otherwise. A directory's files are
	// then below FileName, so that the directory has an owner too.
	Owner func(info fs.FileInfo, mode uint32) annotations.Owner
}

// FromSelection is FromDirectory for a part of a directory or for one file. Files keep their modification times.
func FromSelection(source string, selection Selection) (*Source, error) {
	return fromLayer(source, func(to io.Writer) error { return selection.write(to, source, true) })
}

// Fingerprint returns a hash of what FromSelection would pack, without the modification times.
func Fingerprint(source string, selection Selection) (string, error) {
	hash := sha256.New()
	if err := selection.write(hash, source, false); err != nil {
		return "", fmt.Errorf("read %s: %w", source, err)
	}
	return hex.EncodeToString(hash.Sum(nil)), nil
}

// oneFile opens the same file under any name.
type oneFile string

func (f oneFile) Open(string) (fs.File, error)     { return os.Open(string(f)) }
func (f oneFile) Stat(string) (fs.FileInfo, error) { return os.Stat(string(f)) }

func (s Selection) write(to io.Writer, source string, withTimes bool) error {
	info, err := os.Stat(source)
	if err != nil {
		return err
	}
	top := ""
	if s.Owner != nil && info.IsDir() {
		top = s.FileName + "/"
	}
	written := map[string]bool{".": true, s.FileName: top != ""}
	omit := func(name string) bool {
		omitted := s.Omit(name)
		written[top+name] = !omitted
		return omitted
	}
	edit := func(header *tar.Header, info fs.FileInfo) {
		makeReproducible(header, info)
		if withTimes {
			header.ModTime = info.ModTime().Truncate(time.Second)
		}
		if s.Owner != nil {
			owner := s.Owner(info, uint32(header.Mode))
			header.Uid = int(owner.UID)
			header.Gid = int(owner.GID)
			header.Mode = int64(owner.Mode)
		}
	}
	packer := archive.NewPacker(to, archive.PackOptions{Omit: omit, Edit: edit})
	if info.IsDir() {
		err = packer.Add(os.DirFS(source), ".", strings.TrimSuffix(top, "/"))
	} else {
		err = packer.Add(oneFile(source), ".", s.FileName)
	}
	for _, name := range s.Create {
		err = errors.Join(err, writeEmpty(packer, top+name, written))
	}
	if err != nil {
		return err
	}
	return packer.Close()
}

// writeEmpty adds an entry and its parents, unless they are written.
func writeEmpty(packer *archive.Packer, name string, written map[string]bool) error {
	clean := path.Clean(name)
	if written[clean] {
		return nil
	}
	written[clean] = true
	if err := writeEmpty(packer, path.Dir(clean)+"/", written); err != nil {
		return err
	}
	header := &tar.Header{Typeflag: tar.TypeReg, Name: name, Mode: 0o644, ModTime: fixedTime}
	if strings.HasSuffix(name, "/") {
		header.Typeflag = tar.TypeDir
		header.Mode = 0o755
	}
	return packer.AddEmpty(header)
}

// OpenArchives is OpenArchive for the images of several platforms, which it joins in one index.
func OpenArchives(paths ...string) (*Source, error) {
	if len(paths) == 1 {
		return OpenArchive(paths[0])
	}
	return build(func(s *Source) error {
		index := v1.IndexManifest{SchemaVersion: 2, MediaType: types.OCIImageIndex}
		for _, name := range paths {
			file, err := os.Open(name)
			if err != nil {
				return err
			}
			s.files = append(s.files, file)
			before := len(s.variants)
			if err := s.loadArchive(file); err != nil {
				return fmt.Errorf("%s: %w", name, err)
			}
			if len(s.variants) != before+1 {
				return fmt.Errorf("%s must have an image for one platform", name)
			}
			if root := s.root(); root.descriptor.MediaType.IsIndex() {
				children, err := v1.ParseIndexManifest(strings.NewReader(string(root.data)))
				if err != nil {
					return err
				}
				index.Manifests, s.manifests = append(index.Manifests, children.Manifests...), s.manifests[:len(s.manifests)-1]
			} else {
				root.descriptor.Platform = new(s.variants[before].platform)
				index.Manifests = append(index.Manifests, root.descriptor)
			}
		}
		_, err := s.encodeManifest(index.MediaType, index)
		return err
	})
}
