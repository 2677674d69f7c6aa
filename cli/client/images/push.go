package images

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"time"

	"github.com/google/go-containerregistry/pkg/name"
	"github.com/google/go-containerregistry/pkg/v1/partial"
	"github.com/google/go-containerregistry/pkg/v1/remote"
	"github.com/google/go-containerregistry/pkg/v1/remote/transport"
	"golang.org/x/sync/errgroup"

	"shoal/internal/bytesize"
	"shoal/internal/rules/imagename"
)

// parallelUploads is the number of blobs that are uploaded at once.
const parallelUploads = 4

// retryPauses are the pauses between the attempts of a push. Together they outlast the detection of a dead peer.
var retryPauses = []time.Duration{200 * time.Millisecond, time.Second, 2 * time.Second, 4 * time.Second, 8 * time.Second}

// Target is where an image is pushed to. The namespace must exist.
type Target struct {
	Namespace, App string
	// Tag may be empty: the image then has only its digest.
	Tag string
	// AnyPlatform allows an image that no node can run.
	AnyPlatform bool
}

// Reference returns the name that source has after a push to the target: shoal.internal/NAMESPACE/APP:TAG@DIGEST.
func (t Target) Reference(source *Source) string {
	return imagename.Name{Namespace: t.Namespace, App: t.App, Tag: t.Tag, Digest: source.Digest()}.String()
}

// Pushed is the result of a push.
type Pushed struct {
	// Reference is Target.Reference.
	Reference string
	// Unchanged says that the registry already had the image under this name, so nothing was written.
	Unchanged bool
}

// Push uploads what the registry lacks and sets the tag. When it returns, the image is on two hosts if the cluster has two. It survives a
// lost connection and the loss of the receiving peer. An image that no node can run gives a *PlatformError before anything is uploaded.
func (c *Client) Push(ctx context.Context, source *Source, target Target) (Pushed, error) {
	pushed := Pushed{Reference: target.Reference(source)}
	parsed, err := imagename.Parse(pushed.Reference)
	if err != nil {
		return Pushed{}, err
	}
	repository, err := name.NewRepository(imagename.Host + "/" + parsed.Repository())
	if err != nil {
		return Pushed{}, err
	}
	for attempt := 0; ; attempt++ {
		if pushed.Unchanged, err = c.pushOnce(ctx, source, target, repository); err == nil {
			return pushed, nil
		}
		if attempt == len(retryPauses) || ctx.Err() != nil || !temporary(err) {
			return Pushed{}, plain(err)
		}
		c.say("retrying: %v", plain(err))
		select {
		case <-time.After(retryPauses[attempt]):
		case <-ctx.Done():
			return Pushed{}, ctx.Err()
		}
	}
}

func (c *Client) say(format string, args ...any) {
	if c.Progress != nil {
		c.saying.Lock()
		defer c.saying.Unlock()
		c.Progress(fmt.Sprintf(format, args...))
	}
}

// temporary reports whether another attempt may succeed. An upload or a blob is unknown after the peer that received it was lost.
func temporary(err error) bool {
	if refused, ok := errors.AsType[*transport.Error](err); ok {
		return refused.StatusCode == http.StatusServiceUnavailable || refused.StatusCode == http.StatusBadGateway ||
			slices.ContainsFunc(refused.Errors, func(d transport.Diagnostic) bool {
				return d.Code == transport.BlobUploadUnknownErrorCode || d.Code == transport.ManifestBlobUnknownErrorCode
			})
	}
	if errors.Is(err, errDamaged) || errors.Is(err, errStaleCache) || errors.As(err, new(*tls.CertificateVerificationError)) {
		return false
	}
	return errors.As(err, new(net.Error)) || errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF)
}

func (c *Client) pushOnce(ctx context.Context, source *Source, target Target, repository name.Repository) (unchanged bool, err error) {
	response, err := c.ping(ctx)
	if err != nil {
		return false, err
	}
	if nodes := splitList(response.Header.Get(imagename.PlatformsHeader)); !target.AnyPlatform && len(nodes) > 0 && len(source.variants) > 0 {
		if _, err := source.Config(nodes...); err != nil {
			return false, err
		}
	}
	var ref name.Reference = repository.Digest(source.Digest())
	if target.Tag != "" {
		ref = repository.Tag(target.Tag)
	}
	// The registry confirms only an image whose blobs it has.
	switch present, err := remote.Head(ref, c.options(ctx)...); {
	case err == nil && present.Digest.String() == source.Digest():
		return true, nil
	case err != nil && !isStatus(err, http.StatusNotFound):
		_, reason := remote.Get(ref, c.options(ctx)...) // the response to HEAD has no message
		return false, cmp.Or(reason, err)
	}
	pusher, err := remote.NewPusher(c.options(ctx)...)
	if err != nil {
		return false, err
	}
	if err := c.uploadBlobs(ctx, pusher, repository, source.blobs); err != nil {
		return false, err
	}
	for _, child := range source.manifests[:len(source.manifests)-1] {
		if err := pusher.Put(ctx, repository.Digest(child.descriptor.Digest.String()), child); err != nil {
			return false, err
		}
	}
	return false, pusher.Put(ctx, ref, source.root())
}

func isStatus(err error, status int) bool {
	refused, ok := errors.AsType[*transport.Error](err)
	return ok && refused.StatusCode == status
}

// uploadBlobs opens only the blobs that the registry lacks.
func (c *Client) uploadBlobs(ctx context.Context, pusher *remote.Pusher, repository name.Repository, blobs []blob) error {
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(parallelUploads)
	for _, b := range blobs {
		group.Go(func() error {
			layer, err := partial.CompressedToLayer(blob{b.descriptor, func() (io.ReadCloser, error) {
				if b.descriptor.MediaType.IsLayer() {
					c.say("uploading layer %.12s (%s)", b.descriptor.Digest.Hex, bytesize.Format(b.descriptor.Size))
				}
				return b.open()
			}})
			if err != nil {
				return err
			}
			return pusher.Upload(ctx, repository, layer)
		})
	}
	return group.Wait()
}
