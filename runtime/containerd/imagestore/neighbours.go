//go:build linux

package imagestore

import (
	"bufio"
	"context"
	"errors"
	"io"

	"github.com/containerd/containerd/v2/core/images"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
)

// leastShared is the size, bytes, from which on it pays to look for a layer elsewhere.
const leastShared = 256 << 10

// open returns the content of a blob, and whether it comes from another node. Other nodes are asked only for large layers, and serve only
// what they got from the same origin. The origin still decides whether this pull may have the layer.
func (p *pull) open(ctx context.Context, blob ocispec.Descriptor, askNeighbours bool) (body io.ReadCloser, near bool, err error) {
	config := p.store.config
	if config.Neighbours == nil || !images.IsLayerType(blob.MediaType) || blob.Size < leastShared || p.from.external(blob) {
		body, err = p.from.fetch(ctx, blob)
		return body, false, err
	}
	key := p.from.key(blob)
	// Asking makes this node the source of later nodes, whose requests may come before the answer does.
	arriving := p.store.arrivals.begin(key, blob)
	if askNeighbours {
		if body, err = config.Neighbours(ctx, key); err != nil {
			config.Logger.Debug("a layer comes from the registry", "digest", blob.Digest, "error", err)
		}
	}
	arriving.sourced.Store(true)
	if err == nil && body != nil {
		if p.from.offers(ctx, blob) {
			registry := func() (io.ReadCloser, error) { return p.from.fetch(ctx, blob) }
			return &borrowed{source: body, blob: blob, ended: arriving.end, registry: registry}, true, nil
		}
		body.Close()
	}
	if body, err = p.from.fetch(ctx, blob); err != nil {
		arriving.end()
		return nil, false, err
	}
	return &fetched{body, arriving.end}, false, nil
}

// fetched is a layer on its way from the registry.
type fetched struct {
	io.ReadCloser
	ended func()
}

// Seek lets a pull that was interrupted go on where it was.
func (f *fetched) Seek(offset int64, whence int) (int64, error) {
	if seeker, ok := f.ReadCloser.(io.Seeker); ok {
		return seeker.Seek(offset, whence)
	}
	return 0, errors.ErrUnsupported
}

// Close implements io.Closer.
func (f *fetched) Close() error {
	f.ended()
	return f.ReadCloser.Close()
}

// borrowed is a layer from a neighbour. Where that ends too early, the registry has the rest.
type borrowed struct {
	source   io.ReadCloser
	blob     ocispec.Descriptor
	done     int64
	registry func() (io.ReadCloser, error) // nil once it was asked
	ended    func()
}

// Read implements io.Reader.
func (b *borrowed) Read(p []byte) (int, error) {
	if b.done == b.blob.Size {
		return 0, io.EOF
	}
	n, err := b.source.Read(p[:min(int64(len(p)), b.blob.Size-b.done)])
	b.done += int64(n)
	switch {
	case b.done == b.blob.Size:
		return n, nil
	case err != nil && b.registry != nil:
		return n, b.goOn()
	case errors.Is(err, io.EOF):
		return n, io.ErrUnexpectedEOF
	}
	return n, err
}

// goOn takes the rest from the registry, which may not be able to begin in the middle.
func (b *borrowed) goOn() error {
	ask := b.registry
	b.registry = nil
	b.source.Close()
	rest, err := ask()
	if err != nil {
		return err
	}
	if seeker, ok := rest.(io.Seeker); ok {
		if _, err := seeker.Seek(b.done, io.SeekStart); err == nil {
			content := bufio.NewReader(rest)
			if _, err := content.Peek(1); err == nil {
				b.source = readCloser{content, rest}
				return nil
			}
		}
		rest.Close()
		if rest, err = ask(); err != nil {
			return err
		}
	}
	b.source = rest
	_, err = io.CopyN(io.Discard, rest, b.done)
	return err
}

type readCloser struct {
	io.Reader
	io.Closer
}

// Close implements io.Closer.
func (b *borrowed) Close() error {
	b.ended()
	return b.source.Close()
}
