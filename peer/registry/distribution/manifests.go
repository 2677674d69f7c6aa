package distribution

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"

	"cuelabs.dev/go/oci/ociregistry"
	"cuelabs.dev/go/oci/ociregistry/ociref"
	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"shoal/internal/warning"
	"shoal/peer/registry/replicas"
	"shoal/peer/wire/imageapi"
)

// readManifest bounds and validates the body of a PUT. The library would read any amount, and respond to invalid JSON with status 500.
func (c *call) readManifest(r *http.Request) error {
	if strings.Contains(c.reference, ":") {
		if err := imageapi.CheckDigest(digest.Digest(c.reference)); err != nil {
			return refuse(ociregistry.ErrDigestInvalid, "%v", err)
		}
	} else if !ociref.IsValidTag(c.reference) {
		return refuse(ociregistry.ErrManifestInvalid, "invalid tag %.200q: use at most 128 letters, digits, and the characters _.-", c.reference)
	}
	data, err := io.ReadAll(io.LimitReader(r.Body, imageapi.MaxManifest+1))
	if err != nil {
		return interrupted(err)
	}
	if len(data) > imageapi.MaxManifest {
		return withStatus(http.StatusRequestEntityTooLarge, ociregistry.ErrManifestInvalid.Code(),
			fmt.Sprintf("the manifest is larger than %d MiB", imageapi.MaxManifest>>20))
	}
	if c.manifest, err = imageapi.ParseManifest(r.Header.Get("Content-Type"), data); err != nil {
		return refuse(ociregistry.ErrManifestInvalid, "%v", err)
	}
	r.Header.Set("Content-Type", c.manifest.Spec.MediaType)
	r.Body = io.NopCloser(bytes.NewReader(data))
	return nil
}

// PushManifest implements ociregistry.Writer. The content comes first and the tag last, so a failure at any step leaves the tag as it was.
func (c *call) PushManifest(ctx context.Context, _, tag string, data []byte, _ string) (ocispec.Descriptor, error) {
	specs, err := c.checkManifest(ctx)
	if err != nil {
		return ocispec.Descriptor{}, err
	}
	root := specs[0]
	if err := c.Replicas.Store.Put(root.Blob, bytes.NewReader(data)); err != nil {
		return ocispec.Descriptor{}, c.onThisHost(err)
	}
	// The links of an upload make the manifest count against the quota after its Image is deleted.
	if err := c.Replicas.Spread(ctx, root.Blob, []string{c.Replicas.Self}, c.owner); err != nil {
		return ocispec.Descriptor{}, err
	}
	fewest, err := c.Replicas.Secure(ctx, imageapi.ContentOf(specs))
	if errors.Is(err, replicas.ErrMissing) {
		return ocispec.Descriptor{}, refuse(ociregistry.ErrManifestBlobUnknown, "%v: upload it again", err)
	}
	if err != nil {
		return ocispec.Descriptor{}, err
	}
	// The children of an index are written again, so that a garbage collection that has chosen them fails with a conflict.
	now := metav1.NowMicro()
	for _, spec := range slices.Backward(specs) {
		spec.Pushed = now
		if err := c.Catalog.PutImage(ctx, imageapi.NewImage(c.namespace, spec)); err != nil {
			return ocispec.Descriptor{}, err
		}
	}
	if tag != "" {
		spec := imageapi.TagSpec{Repository: c.app, Tag: tag, Digest: root.Digest, Pushed: now}
		if err := c.Catalog.PutTag(ctx, imageapi.NewTag(c.namespace, spec)); err != nil {
			return ocispec.Descriptor{}, err
		}
		if nodes := c.Cluster.Platforms(ctx); len(nodes) > 0 && !slices.ContainsFunc(nodes, root.RunsOn) {
			c.warn(warning.Unavailable, "no node can run this image: it is for %s, and the nodes are %s", strings.Join(root.Platforms, ", "),
				strings.Join(nodes, ", "))
		}
	}
	if fewest < replicas.Wanted && c.Cluster.Degraded() {
		c.warn(warning.Inherent, "the image is on only one host, because no other is reachable")
	}
	return describe(root.MediaType, root.Blob), nil
}

// warn adds a warning in the form that the specification defines.
func (c *call) warn(class warning.Class, format string, args ...any) {
	c.header.Add("Warning", fmt.Sprintf("299 - %q", class.Textf(format, args...)))
}

// checkManifest verifies that the namespace has all that the manifest lists. It returns the manifest's spec, and those of its descendants.
func (c *call) checkManifest(ctx context.Context) ([]imageapi.ImageSpec, error) {
	images, err := c.Catalog.Images(ctx, c.namespace)
	if err != nil {
		return nil, err
	}
	sizes := listedSizes(images)
	var uploaded []imageapi.Blob
	for _, blob := range c.manifest.Spec.Blobs {
		if _, listed := sizes[blob.Digest]; !listed {
			uploaded = append(uploaded, imageapi.Blob{Digest: blob.Digest, Size: replicas.AnySize})
		}
	}
	found, _ := c.Replicas.Find(ctx, uploaded, replicas.Query{Owner: c.owner, Everywhere: true, ForPush: true})
	for blob, at := range found {
		if at.Linked {
			sizes[blob.Digest] = at.Size
		}
	}
	for _, blob := range slices.Concat(c.manifest.Spec.Blobs, c.manifest.Spec.Manifests) {
		switch size, known := sizes[blob.Digest]; {
		case !known:
			return nil, refuse(ociregistry.ErrManifestBlobUnknown, "the manifest lists %s, which was not pushed to %s", blob.Digest, c.repository())
		case size != blob.Size:
			return nil, refuse(ociregistry.ErrManifestInvalid, "the manifest gives %s the size %d, but it has %d bytes", blob.Digest, blob.Size, size)
		}
	}
	if err := c.readPlatform(ctx); err != nil {
		return nil, err
	}
	c.manifest.Spec.Repository = c.app
	specs, err := imageapi.Closure(c.manifest.Spec, func(d digest.Digest) (imageapi.Image, error) {
		i := slices.IndexFunc(images, func(image imageapi.Image) bool { return image.Spec.Repository == c.app && image.Spec.Digest == d })
		if i < 0 {
			return imageapi.Image{}, imageapi.ErrNotFound
		}
		return images[i], nil
	})
	if err != nil {
		return nil, refuse(ociregistry.ErrManifestBlobUnknown, "%v in %s", err, c.repository())
	}
	return specs, c.checkImageQuota(ctx, images)
}

// readPlatform takes the platform from the configuration. An unreadable configuration is the runtime's business, not the registry's.
func (c *call) readPlatform(ctx context.Context) error {
	if !c.manifest.Runnable || c.manifest.Spec.Blobs[0].Size > imageapi.MaxManifest {
		return nil
	}
	data, err := c.Replicas.ReadAll(ctx, c.manifest.Spec.Blobs[0])
	if errors.Is(err, replicas.ErrMissing) {
		return refuse(ociregistry.ErrManifestBlobUnknown, "%v: upload it again", err)
	}
	var platform ocispec.Platform
	if err == nil && json.Unmarshal(data, &platform) == nil {
		c.manifest.AddPlatform(platform)
	}
	return err
}

// DeleteTag implements ociregistry.Deleter. The image stays, with its other tags.
func (c *call) DeleteTag(ctx context.Context, _, name string) error {
	tag, err := c.tag(ctx, name)
	if err != nil {
		return err
	}
	return c.Catalog.DeleteTag(ctx, tag)
}

// DeleteManifest implements ociregistry.Deleter. It deletes the manifest's tags, too, and refuses to break an index.
func (c *call) DeleteManifest(ctx context.Context, _ string, d digest.Digest) error {
	image, err := c.image(ctx, d)
	if err != nil {
		return err
	}
	tags, tagsErr := c.ownTags(ctx)
	images, err := c.ownImages(ctx)
	if err = errors.Join(tagsErr, err); err != nil {
		return err
	}
	for _, index := range images {
		if slices.Contains(index.Spec.Manifests, image.Spec.Blob) {
			return refuse(ociregistry.ErrDenied, "the manifest is part of the index %s: delete that first", index.Spec.Digest)
		}
	}
	for _, tag := range tags {
		if tag.Spec.Digest == d {
			if err := c.Catalog.DeleteTag(ctx, tag); err != nil {
				return err
			}
		}
	}
	return c.Catalog.DeleteImage(ctx, image)
}
