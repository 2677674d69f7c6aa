//go:build linux

package imagestore

import (
	"context"
	"fmt"
	"io"
	"slices"
	"time"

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
		root := ocispec.Descriptor{MediaType: source.MediaType, Digest: digest.Digest(source.Digest), Size: source.Size}
		info, err := s.pullFrom(s.in(ctx), builtInOrigin(source), named.String(), root, progress)
		switch {
		case err == nil:
			return info.public(), nil
		case ctx.Err() != nil:
			return nil, ctx.Err()
		case errdefs.IsUnavailable(err):
			return nil, failure.Engine(err)
		}
		return nil, fmt.Errorf("%w: %s: %w", engine.ErrImagePull, named, explainPull(err))
	})
}

// origin is where a pull gets its content, with the pod's credentials.
type origin struct {
	// name is the registry's host, or builtIn.
	name string
	// anonymous says that the pull has no credentials of a pod.
	anonymous bool
	// fetch opens a blob.
	fetch func(context.Context, ocispec.Descriptor) (io.ReadCloser, error)
	// offers reports whether the origin says that it would serve a blob to this pull. A tenant's own registry can say anything.
	offers func(context.Context, ocispec.Descriptor) bool
}

// builtIn names the cluster's registry. No reference has such a host, which would need a dot or a port.
const builtIn = "built-in"

// offerTimeout bounds the HEAD request for a blob.
const offerTimeout = 30 * time.Second

func registryOrigin(host string, fetcher remotes.Fetcher, auth engine.Auth) origin {
	return origin{
		name: host, anonymous: auth == engine.Auth{}, fetch: fetcher.Fetch,
		offers: func(ctx context.Context, blob ocispec.Descriptor) bool {
			registry, ok := fetcher.(remotes.FetcherByDigest)
			if !ok {
				return false
			}
			ctx, cancel := context.WithTimeout(ctx, offerTimeout)
			defer cancel()
			// This sends only HEAD until the body is read, and never to the URLs in a descriptor.
			body, _, err := registry.FetchByDigest(ctx, blob.Digest, remotes.WithMediaType(blob.MediaType))
			return err == nil && body.Close() == nil
		},
	}
}

func builtInOrigin(source engine.ImageSource) origin {
	return origin{
		name: builtIn,
		fetch: func(ctx context.Context, blob ocispec.Descriptor) (io.ReadCloser, error) {
			return source.Open(ctx, blob.Digest.String())
		},
		offers: func(_ context.Context, blob ocispec.Descriptor) bool {
			return slices.Contains(source.Blobs, blob.Digest.String())
		},
	}
}
