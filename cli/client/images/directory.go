package images

import (
	"archive/tar"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"io"
	"io/fs"
	"os"
	"runtime"
	"time"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/types"

	"shoal/internal/archive"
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
	packer := archive.NewPacker(to, archive.PackOptions{Edit: makeReproducible})
	if err := packer.Add(tree, ".", ""); err != nil {
		return err
	}
	return packer.Close()
}

// fixedTime is not the epoch itself: some web servers take a time of zero for "unknown".
var fixedTime = time.Unix(1, 0)

// makeReproducible removes from a header what differs between two checkouts of the same files.
func makeReproducible(header *tar.Header, info fs.FileInfo) {
	*header = tar.Header{Typeflag: header.Typeflag, Name: header.Name, Linkname: header.Linkname, Size: header.Size, Mode: 0o755, ModTime: fixedTime}
	// Windows has no execute bit; Docker sets it there, too.
	if header.Typeflag == tar.TypeReg && info.Mode()&0o111 == 0 && runtime.GOOS != "windows" {
		header.Mode = 0o644
	}
}
