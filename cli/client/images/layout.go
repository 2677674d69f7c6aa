package images

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"slices"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/types"
)

// Annotations that name an image in a layout's index.json.
const (
	containerdName = "io.containerd.image.name"
	ociName        = "org.opencontainers.image.ref.name"
	// containerdSubject marks an entry as a signature or an attestation of another entry.
	containerdSubject = "io.containerd.manifest.subject"
	// attestedDigest is the image that an attestation of BuildKit describes.
	attestedDigest = "vnd.docker.reference.digest"
)

func blobPath(hash v1.Hash) string { return "blobs/" + hash.Algorithm + "/" + hash.Hex }

func (s *Source) loadLayout(content files) error {
	data, err := content.read("index.json")
	if err != nil {
		return err
	}
	index, err := v1.ParseIndexManifest(bytes.NewReader(data))
	if err != nil {
		return fmt.Errorf("index.json: %w", err)
	}
	var roots []v1.Descriptor
	var names []string
	for _, entry := range index.Manifests {
		sameImage := func(other v1.Descriptor) bool { return other.Digest == entry.Digest } // under a second tag
		if entry.Annotations[containerdSubject] == "" && !slices.ContainsFunc(roots, sameImage) {
			roots = append(roots, entry)
			names = append(names, cmp.Or(entry.Annotations[containerdName], entry.Annotations[ociName], entry.Digest.String()))
		}
	}
	switch {
	case len(roots) == 0:
		return errors.New("it holds no image")
	case len(roots) > 1:
		return severalImages(names)
	}
	s.Name = cmp.Or(roots[0].Annotations[containerdName], roots[0].Annotations[ociName])
	_, err = s.addFromLayout(content, roots[0])
	return err
}

// readVerified reads a manifest or a configuration. Checking the digest also rules out an index that contains itself.
func readVerified(content files, descriptor v1.Descriptor) ([]byte, error) {
	data, err := content.read(blobPath(descriptor.Digest))
	if err == nil && describe("", data).Digest != descriptor.Digest {
		return nil, fmt.Errorf("the content of %s does not match its digest", descriptor.Digest)
	}
	return data, err
}

// addFromLayout adds an image or an index. The result differs from descriptor if layers were compressed or platforms left out.
func (s *Source) addFromLayout(content files, descriptor v1.Descriptor) (v1.Descriptor, error) {
	data, err := readVerified(content, descriptor)
	if err != nil {
		return descriptor, err
	}
	var added v1.Descriptor
	if descriptor.MediaType.IsIndex() {
		added, err = s.addIndex(content, descriptor.MediaType, data)
	} else {
		added, err = s.addImage(content, descriptor.MediaType, data)
	}
	if added.Digest != descriptor.Digest {
		descriptor.Digest, descriptor.Size, descriptor.Data = added.Digest, added.Size, nil
	}
	return descriptor, err
}

// addIndex leaves out the platforms whose content is missing: Docker saves the whole index of an image of which it pulled one platform.
func (s *Source) addIndex(content files, mediaType types.MediaType, data []byte) (v1.Descriptor, error) {
	index, err := v1.ParseIndexManifest(bytes.NewReader(data))
	if err != nil {
		return v1.Descriptor{}, fmt.Errorf("invalid index: %w", err)
	}
	var kept []v1.Descriptor
	var missing error
	changed := map[string]bool{}
	for _, child := range index.Manifests {
		if changed[child.Annotations[attestedDigest]] {
			continue
		}
		manifests, blobs, variants := len(s.manifests), len(s.blobs), len(s.variants)
		added, err := s.addFromLayout(content, child)
		switch {
		case errors.Is(err, fs.ErrNotExist):
			s.manifests, s.blobs, s.variants, missing = s.manifests[:manifests], s.blobs[:blobs], s.variants[:variants], err
		case err != nil:
			return v1.Descriptor{}, err
		default:
			kept = append(kept, added)
		}
		if err != nil || added.Digest != child.Digest {
			changed[child.Digest.String()] = true
		}
	}
	switch {
	case len(changed) == 0:
		return s.addManifest(mediaType, data), nil
	case len(kept) == 0:
		return v1.Descriptor{}, missing
	}
	index.Manifests = kept
	return s.encodeManifest(mediaType, index)
}

func (s *Source) addImage(content files, mediaType types.MediaType, data []byte) (v1.Descriptor, error) {
	image, err := v1.ParseManifest(bytes.NewReader(data))
	if err != nil {
		return v1.Descriptor{}, fmt.Errorf("invalid manifest: %w", err)
	}
	config, err := readVerified(content, image.Config)
	if err != nil {
		return v1.Descriptor{}, err
	}
	if _, err := s.addConfig(image.Config.MediaType, config); err != nil {
		return v1.Descriptor{}, err
	}
	changed := false
	for i, layer := range image.Layers {
		file, err := content(blobPath(layer.Digest))
		if err != nil {
			return v1.Descriptor{}, err
		}
		compressedType, plain := map[types.MediaType]types.MediaType{
			types.OCIUncompressedLayer: types.OCILayer, types.DockerUncompressedLayer: types.DockerLayer,
		}[layer.MediaType]
		if !plain || hasPrefix(file, gzipMagic) || hasPrefix(file, zstdMagic) {
			s.addFile(layer, file)
			continue
		}
		if image.Layers[i], err = s.addCompressing(file, layer.Digest); err != nil {
			return v1.Descriptor{}, fmt.Errorf("layer %s: %w", layer.Digest, err)
		}
		image.Layers[i].MediaType, changed = compressedType, true
	}
	if changed {
		return s.encodeManifest(mediaType, image)
	}
	return s.addManifest(mediaType, data), nil
}
