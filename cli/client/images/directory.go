package images

import (
	"archive/tar"
	"bufio"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"time"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/types"
)

// directoryArchitectures are all that Shoal runs on, so that the digest of a directory does not depend on the cluster's nodes.
var directoryArchitectures = []string{"amd64", "arm64"}

// FromDirectory packs a directory as an image of one layer, for an image volume. The digest depends only on names, contents, link targets
// and execute bits. All files belong to root and are readable by everyone. Sockets, pipes and devices are left out.
func FromDirectory(dir string) (*Source, error) {
	return fromLayer(dir, func(to io.Writer) error { return writeTree(to, os.DirFS(dir)) })
}

// fromLayer makes an image of the tar archive that write produces from dir.
func fromLayer(dir string, write func(io.Writer) error) (*Source, error) {
	return build(func(s *Source) error {
		file, err := s.tempFile()
		if err != nil {
			return err
		}
		plain := &countingHash{Hash: sha256.New()}
		if err := write(io.MultiWriter(file, plain)); err != nil {
			return fmt.Errorf("pack %s: %w", dir, err)
		}
		layer, err := s.addCompressing(io.NewSectionReader(file, 0, plain.size), sum(plain))
		if err != nil {
			return err
		}
		index := v1.IndexManifest{SchemaVersion: 2, MediaType: types.OCIImageIndex}
		for _, architecture := range directoryArchitectures {
			image, err := s.addLayerImage(layer, sum(plain), v1.Platform{OS: "linux", Architecture: architecture})
			if err != nil {
				return err
			}
			index.Manifests = append(index.Manifests, image)
		}
		_, err = s.encodeManifest(index.MediaType, index)
		return err
	})
}

func (s *Source) addLayerImage(layer v1.Descriptor, diffID v1.Hash, platform v1.Platform) (v1.Descriptor, error) {
	data, err := json.Marshal(v1.ConfigFile{
		OS: platform.OS, Architecture: platform.Architecture, RootFS: v1.RootFS{Type: "layers", DiffIDs: []v1.Hash{diffID}},
	})
	if err != nil {
		return v1.Descriptor{}, err
	}
	config, err := s.addConfig(types.OCIConfigJSON, data)
	if err != nil {
		return v1.Descriptor{}, err
	}
	image, err := s.encodeManifest(types.OCIManifestSchema1, v1.Manifest{
		SchemaVersion: 2, MediaType: types.OCIManifestSchema1, Config: config, Layers: []v1.Descriptor{layer},
	})
	image.Platform = &platform
	return image, err
}

func writeTree(to io.Writer, tree fs.FS) error {
	buffered := bufio.NewWriter(to)
	archive := tar.NewWriter(buffered)
	err := Walk(tree, func(name string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if name == "." && !entry.IsDir() {
			return errors.New("not a directory")
		}
		return writeEntry(archive, tree, name, entry, func(*tar.Header, fs.FileInfo) {})
	})
	if err != nil {
		return err
	}
	return errors.Join(archive.Close(), buffered.Flush())
}

// writeEntry lets edit change the header before it is written.
func writeEntry(archive *tar.Writer, tree fs.FS, name string, entry fs.DirEntry, edit func(*tar.Header, fs.FileInfo)) error {
	info, err := entry.Info()
	if err != nil || name == "." {
		return err
	}
	// Not the epoch itself: some web servers take a time of zero for "unknown".
	header := &tar.Header{Name: name, Mode: 0o755, ModTime: time.Unix(1, 0)}
	writeHeader := func() error {
		edit(header, info)
		return archive.WriteHeader(header)
	}
	switch {
	case info.IsDir():
		header.Typeflag, header.Name = tar.TypeDir, name+"/"
		return writeHeader()
	case info.Mode()&fs.ModeSymlink != 0:
		target, err := fs.ReadLink(tree, name)
		if err != nil {
			return err
		}
		header.Typeflag, header.Linkname = tar.TypeSymlink, filepath.ToSlash(target)
		return writeHeader()
	case !info.Mode().IsRegular():
		return nil
	}
	header.Typeflag, header.Size = tar.TypeReg, info.Size()
	if info.Mode()&0o111 == 0 && runtime.GOOS != "windows" { // Windows has no execute bit; Docker sets it there, too
		header.Mode = 0o644
	}
	file, err := tree.Open(name)
	if err != nil {
		return err
	}
	defer file.Close()
	if err := writeHeader(); err != nil {
		return err
	}
	if n, err := io.Copy(archive, file); err != nil || n != header.Size {
		return errors.Join(fmt.Errorf("%s changed or failed while it was read", name), err)
	}
	return nil
}
