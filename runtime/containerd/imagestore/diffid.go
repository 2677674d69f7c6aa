//go:build linux

package imagestore

import (
	"bufio"
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/containerd/containerd/v2/core/content"
	"github.com/containerd/containerd/v2/core/images"
	"github.com/containerd/containerd/v2/pkg/archive/compression"
	"github.com/containerd/containerd/v2/pkg/labels"
	"github.com/klauspost/compress/zstd"
	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
)

// maxZstdWindow bounds the memory for one layer. It is the default limit of the zstd command.
const maxZstdWindow = 128 << 20

// verifyLayers checks that the layers of a manifest yield the diff IDs of the configuration. The diff IDs select the snapshots from which
// containers start, so an image that merely claimed them would get the files of another image.
func (p *pull) verifyLayers(ctx context.Context, manifest ocispec.Manifest, config ocispec.Image) error {
	layers := slices.DeleteFunc(slices.Clone(manifest.Layers), func(blob ocispec.Descriptor) bool { return !images.IsLayerType(blob.MediaType) })
	diffIDs := config.RootFS.DiffIDs
	if len(layers) != len(diffIDs) {
		return fmt.Errorf("the manifest has %d layers, but the configuration has %d diff IDs", len(layers), len(diffIDs))
	}
	for i, layer := range layers {
		if err := p.obtain(ctx, layer); err != nil {
			return err
		}
		if err := p.verifyDiffID(ctx, layer, diffIDs[i]); err != nil {
			return fmt.Errorf("layer %s: %w", layer.Digest, err)
		}
	}
	return nil
}

// verifyDiffID decompresses a layer only if the same files were unpacked from another blob: containerd labels each blob that it unpacks.
func (p *pull) verifyDiffID(ctx context.Context, layer ocispec.Descriptor, claimed digest.Digest) error {
	if layer.Digest == claimed {
		return nil
	}
	info, err := p.content.Info(ctx, layer.Digest)
	if err != nil || claimed != "" && info.Labels[labels.LabelUncompressed] == claimed.String() {
		return err
	}
	blob, err := p.content.ReaderAt(ctx, layer)
	if err != nil {
		return err
	}
	defer blob.Close()
	actual, err := uncompressedDigest(bufio.NewReaderSize(content.NewReader(blob), 1<<20)) // each read is a request, which ends with ctx
	if err != nil {
		return err
	}
	if actual != claimed {
		return errors.New("its content does not match the diff ID in the image's configuration")
	}
	info.Labels = map[string]string{labels.LabelUncompressed: actual.String()}
	_, err = p.content.Update(ctx, info, "labels."+labels.LabelUncompressed)
	return err
}

// uncompressedDigest goes by the content, as containerd does: some builders declare the wrong compression.
func uncompressedDigest(layer *bufio.Reader) (digest.Digest, error) {
	head, _ := layer.Peek(10) // an error returns with the next read
	switch compression.DetectCompression(head) {
	case compression.Gzip:
		plain, err := gzip.NewReader(layer)
		if err != nil {
			return "", err
		}
		return digest.FromReader(plain)
	case compression.Zstd:
		plain, err := zstd.NewReader(layer, zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxMemory(maxZstdWindow))
		if err != nil {
			return "", err
		}
		defer plain.Close()
		return digest.FromReader(plain)
	default:
		return digest.FromReader(layer)
	}
}
