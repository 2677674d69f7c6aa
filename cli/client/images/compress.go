package images

import (
	"bufio"
	"compress/gzip"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"hash"
	"io"
	"os"
	"path/filepath"
	"runtime"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/types"
)

// addCompressing adds an uncompressed layer in its compressed form. A cache maps the layer's diff ID to the compressed digest, so a layer
// that the registry already has is not compressed again.
func (s *Source) addCompressing(plain *io.SectionReader, diffID v1.Hash) (v1.Descriptor, error) {
	if layer, ok := cachedLayer(diffID); ok {
		s.addBlob(blob{layer, func() (io.ReadCloser, error) {
			reader, writer := io.Pipe()
			go func() { writer.CloseWithError(recompress(writer, reopen(plain), diffID, layer)) }()
			return reader, nil
		}})
		return layer, nil
	}
	file, err := s.tempFile()
	if err != nil {
		return v1.Descriptor{}, err
	}
	layer, err := compress(file, reopen(plain), diffID)
	if err != nil {
		return v1.Descriptor{}, err
	}
	cacheLayer(diffID, layer)
	s.addFile(layer, io.NewSectionReader(file, 0, layer.Size))
	return layer, nil
}

// Another attempt with the same Source cannot cure these failures.
var (
	errDamaged    = errors.New("the archive is damaged")
	errStaleCache = errors.New("the cached digest of a layer was wrong: push again")
)

// recompress drops a cache entry that turns out wrong, so that the next push succeeds.
func recompress(to io.Writer, plain io.Reader, diffID v1.Hash, want v1.Descriptor) error {
	got, err := compress(to, plain, diffID)
	if err == nil && got.Digest != want.Digest {
		return errors.Join(errStaleCache, os.Remove(cachePath(diffID)))
	}
	return err
}

// compress gives the same bytes for the same layer, as long as the Go version is the same.
func compress(to io.Writer, plain io.Reader, diffID v1.Hash) (v1.Descriptor, error) {
	before, after := sha256.New(), &countingHash{Hash: sha256.New()}
	buffered := bufio.NewWriterSize(io.MultiWriter(to, after), 256<<10)
	zipper, err := gzip.NewWriterLevel(buffered, gzip.BestSpeed)
	if err != nil {
		return v1.Descriptor{}, err
	}
	if _, err := io.Copy(zipper, io.TeeReader(plain, before)); err != nil {
		return v1.Descriptor{}, err
	}
	if got := sum(before); got != diffID {
		return v1.Descriptor{}, fmt.Errorf("%w: the content of layer %s has the digest %s", errDamaged, diffID, got)
	}
	if err := errors.Join(zipper.Close(), buffered.Flush()); err != nil {
		return v1.Descriptor{}, err
	}
	return v1.Descriptor{MediaType: types.OCILayer, Digest: sum(after), Size: after.size}, nil
}

func sum(h hash.Hash) v1.Hash {
	return v1.Hash{Algorithm: "sha256", Hex: hex.EncodeToString(h.Sum(nil))}
}

type countingHash struct {
	hash.Hash
	size int64
}

// Write implements io.Writer.
func (c *countingHash) Write(p []byte) (int, error) {
	c.size += int64(len(p))
	return c.Hash.Write(p)
}

// cachePath is empty for a user without a cache directory.
func cachePath(diffID v1.Hash) string {
	dir, err := os.UserCacheDir()
	if err != nil {
		return ""
	}
	compressor := sha256.Sum256([]byte(runtime.Version() + " " + runtime.GOARCH))
	return filepath.Join(dir, "shoal", "layers", hex.EncodeToString(compressor[:4]), diffID.Hex)
}

func cachedLayer(diffID v1.Hash) (layer v1.Descriptor, ok bool) {
	data, err := os.ReadFile(cachePath(diffID))
	return layer, err == nil && json.Unmarshal(data, &layer) == nil && layer.Size > 0 && layer.Digest.Hex != ""
}

// cacheLayer ignores failures: a missing or partly written entry only costs time.
func cacheLayer(diffID v1.Hash, layer v1.Descriptor) {
	path := cachePath(diffID)
	if data, err := json.Marshal(layer); err == nil && path != "" && os.MkdirAll(filepath.Dir(path), 0o700) == nil {
		_ = os.WriteFile(path, data, 0o600)
	}
}
