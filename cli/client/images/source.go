// Package images is the client of the cluster's registry. It reads images from archives, directories and the local container engine, pushes
// them with the credentials of a kubeconfig, and inspects images in any registry. It is portable: it needs no daemon and no node.
package images

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/types"
)

// Source is a local image, ready to be pushed. Its digest is known before the push. Close removes its temporary files.
type Source struct {
	// Name is the name that the archive gives the image, such as docker.io/library/app:1. It may be empty.
	Name string

	manifests []manifest // children before their parents; the last one is the image
	blobs     []blob
	variants  []variant
	files     []*os.File // open archives
	scratch   string     // temporary directory; empty until needed
}

// variant is an image for one platform.
type variant struct {
	platform v1.Platform
	config   v1.Config
}

// Digest returns the digest that the image has in the registry.
func (s *Source) Digest() string { return s.root().descriptor.Digest.String() }

func (s *Source) root() manifest { return s.manifests[len(s.manifests)-1] }

// Platforms returns the platforms of the image, such as linux/amd64.
func (s *Source) Platforms() []string {
	var all []string
	for _, v := range s.variants {
		all = append(all, platformName(v.platform))
	}
	slices.Sort(all)
	return slices.Compact(all)
}

// Config returns the configuration for the first of platforms that the image has, or for any platform if none is given.
func (s *Source) Config(platforms ...string) (v1.Config, error) {
	if len(platforms) == 0 {
		platforms = s.Platforms()
	}
	for _, platform := range platforms {
		for _, v := range s.variants {
			if platformName(v.platform) == withoutVariant(platform) {
				return v.config, nil
			}
		}
	}
	return v1.Config{}, &PlatformError{Image: s.Platforms(), Nodes: platforms}
}

// Close releases the archive and removes temporary files.
func (s *Source) Close() error {
	var err error
	for _, file := range s.files {
		err = errors.Join(err, file.Close())
	}
	s.files = nil
	if s.scratch != "" {
		err = errors.Join(err, os.RemoveAll(s.scratch))
	}
	return err
}

// tempFile creates a file that Close closes and removes.
func (s *Source) tempFile() (*os.File, error) {
	if s.scratch == "" {
		dir, err := os.MkdirTemp("", "peer-image-")
		if err != nil {
			return nil, err
		}
		s.scratch = dir
	}
	file, err := os.CreateTemp(s.scratch, "")
	if err == nil {
		s.files = append(s.files, file)
	}
	return file, err
}

func (s *Source) addBlob(b blob) {
	if !slices.ContainsFunc(s.blobs, func(other blob) bool { return other.descriptor.Digest == b.descriptor.Digest }) {
		s.blobs = append(s.blobs, b)
	}
}

// addBytes adds a blob that is in memory.
func (s *Source) addBytes(mediaType types.MediaType, data []byte) v1.Descriptor {
	descriptor := describe(mediaType, data)
	s.addBlob(blob{descriptor, func() (io.ReadCloser, error) { return io.NopCloser(bytes.NewReader(data)), nil }})
	return descriptor
}

// addConfig adds an image's configuration and notes its platform. Attestations and other artifacts have no platform.
func (s *Source) addConfig(mediaType types.MediaType, data []byte) (v1.Descriptor, error) {
	if mediaType.IsConfig() {
		config, err := v1.ParseConfigFile(bytes.NewReader(data))
		if err != nil {
			return v1.Descriptor{}, fmt.Errorf("the image configuration is invalid: %w", err)
		}
		if config.Architecture != "" && config.Architecture != "unknown" {
			s.variants = append(s.variants, variant{v1.Platform{OS: config.OS, Architecture: config.Architecture}, config.Config})
		}
	}
	return s.addBytes(mediaType, data), nil
}

func (s *Source) addManifest(mediaType types.MediaType, data []byte) v1.Descriptor {
	descriptor := describe(mediaType, data)
	s.manifests = append(s.manifests, manifest{descriptor, data})
	return descriptor
}

// encodeManifest adds a manifest or an index in JSON.
func (s *Source) encodeManifest(mediaType types.MediaType, value any) (v1.Descriptor, error) {
	data, err := json.Marshal(value)
	if err != nil {
		return v1.Descriptor{}, err
	}
	return s.addManifest(mediaType, data), nil
}

func describe(mediaType types.MediaType, data []byte) v1.Descriptor {
	hash, size, _ := v1.SHA256(bytes.NewReader(data)) // reading memory does not fail
	return v1.Descriptor{MediaType: mediaType, Digest: hash, Size: size}
}

// manifest implements remote.Taggable.
type manifest struct {
	descriptor v1.Descriptor
	data       []byte
}

// RawManifest implements remote.Taggable.
func (m manifest) RawManifest() ([]byte, error) { return m.data, nil }

// MediaType tells remote.Pusher the content type.
func (m manifest) MediaType() (types.MediaType, error) { return m.descriptor.MediaType, nil }

// blob implements partial.CompressedLayer. Its content is opened only if the registry lacks it.
type blob struct {
	descriptor v1.Descriptor
	open       func() (io.ReadCloser, error)
}

// Digest implements partial.CompressedLayer.
func (b blob) Digest() (v1.Hash, error) { return b.descriptor.Digest, nil }

// Compressed implements partial.CompressedLayer.
func (b blob) Compressed() (io.ReadCloser, error) { return b.open() }

// Size implements partial.CompressedLayer.
func (b blob) Size() (int64, error) { return b.descriptor.Size, nil }

// MediaType implements partial.CompressedLayer.
func (b blob) MediaType() (types.MediaType, error) { return b.descriptor.MediaType, nil }

func platformName(p v1.Platform) string { return p.OS + "/" + p.Architecture }

// withoutVariant turns linux/arm64/v8 into linux/arm64, as nodes report it.
func withoutVariant(platform string) string {
	parts := strings.SplitN(platform, "/", 3)
	return strings.Join(parts[:min(2, len(parts))], "/")
}

// PlatformError says that no node can run an image.
type PlatformError struct {
	Image, Nodes []string
}

// Error implements error.
func (e *PlatformError) Error() string {
	if len(e.Image) == 0 {
		return "the image names no platform: it is an artifact, not a container image"
	}
	return fmt.Sprintf("the image is for %s, but the nodes are %s: build it with --platform %s",
		strings.Join(e.Image, ", "), strings.Join(e.Nodes, ", "), strings.Join(e.Nodes, ","))
}
