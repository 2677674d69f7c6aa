//go:build linux

package imagestore

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync"

	"github.com/containerd/containerd/v2/core/remotes"
	"github.com/containerd/errdefs"
	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"shoal/runtime/containerd/failure"
	"shoal/runtime/engine"
)

var _ engine.SourcePuller = (*Store)(nil)

// PullSource implements engine.SourcePuller.
func (s *Store) PullSource(ctx context.Context, ref string, source engine.ImageSource, progress func(engine.Progress)) (engine.Image, error) {
	named, err := parseReference(ref)
	if err != nil {
		return engine.Image{}, err
	}
	// The key differs from Pull's, so a pull that the caller has not authorized cannot join this one.
	return s.once(ctx, named.String()+" "+source.Digest, func() (any, error) {
		ctx, resolver := s.in(ctx), &sourceResolver{source: source}
		info, err := s.pullSharing(ctx, resolver, named.String(), progress)
		switch {
		case err == nil:
			return info.public(), nil
		case ctx.Err() != nil:
			return nil, ctx.Err()
		case errdefs.IsUnavailable(err):
			return nil, failure.Engine(err)
		}
		for _, blob := range resolver.failedBlobs() { // the next pull must not continue after bytes that may be corrupt
			err = errors.Join(err, failure.IgnoreNotFound(s.config.Client.ContentStore().Abort(ctx, remotes.MakeRefKey(ctx, blob))))
		}
		return nil, fmt.Errorf("%w: %s: %w", engine.ErrImagePull, named, explainPull(err))
	})
}

// sourceResolver adapts an engine.ImageSource to containerd.
type sourceResolver struct {
	source engine.ImageSource

	mu     sync.Mutex
	failed []ocispec.Descriptor
}

// Resolve implements remotes.Resolver.
func (r *sourceResolver) Resolve(_ context.Context, ref string) (string, ocispec.Descriptor, error) {
	return ref, ocispec.Descriptor{MediaType: r.source.MediaType, Digest: digest.Digest(r.source.Digest), Size: r.source.Size}, nil
}

// Fetcher implements remotes.Resolver.
func (r *sourceResolver) Fetcher(context.Context, string) (remotes.Fetcher, error) { return r, nil }

// Pusher implements remotes.Resolver.
func (*sourceResolver) Pusher(context.Context, string) (remotes.Pusher, error) {
	return nil, errors.ErrUnsupported
}

// Fetch implements remotes.Fetcher.
func (r *sourceResolver) Fetch(ctx context.Context, blob ocispec.Descriptor) (io.ReadCloser, error) {
	content, err := r.source.Open(ctx, blob.Digest.String())
	if err != nil {
		return nil, err
	}
	return watchedBlob{content, func() {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.failed = append(r.failed, blob)
	}}, nil
}

func (r *sourceResolver) failedBlobs() []ocispec.Descriptor {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.failed
}

// watchedBlob reports a failed read.
type watchedBlob struct {
	io.ReadSeekCloser
	failed func()
}

// Read implements io.Reader.
func (b watchedBlob) Read(p []byte) (int, error) {
	n, err := b.ReadSeekCloser.Read(p)
	if err != nil && !errors.Is(err, io.EOF) && !errors.Is(err, context.Canceled) {
		b.failed()
	}
	return n, err
}
