package images

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"

	"github.com/google/go-containerregistry/pkg/authn"
	"github.com/google/go-containerregistry/pkg/name"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/remote"

	"shoal/internal/rules/imagename"
)

// ErrDenied is the error of Check for a registry that refuses the login, or needs one.
var ErrDenied = errors.New("access denied")

// external is an image in another registry.
type external struct {
	ref       name.Reference
	transport http.RoundTripper
}

func (c *Client) external(ref string) (external, error) {
	parsed, err := name.ParseReference(ref)
	if err != nil {
		return external{}, err
	}
	host := parsed.Context().RegistryStr()
	insecure := c.isInsecure(host)
	if insecure {
		if parsed, err = name.ParseReference(ref, name.Insecure); err != nil {
			return external{}, err
		}
	}
	transport, err := externalTransport(host, insecure)
	return external{parsed, transport}, err
}

// options take nil for anonymous access.
func (e external) options(ctx context.Context, login *authn.AuthConfig) []remote.Option {
	options := []remote.Option{remote.WithContext(ctx), remote.WithTransport(e.transport)}
	if login != nil {
		options = append(options, remote.WithAuth(authn.FromConfig(*login)))
	}
	return options
}

// isDenial includes 404, by which some registries hide private repositories.
func isDenial(err error) bool {
	return isStatus(err, http.StatusUnauthorized) || isStatus(err, http.StatusForbidden) || isStatus(err, http.StatusNotFound)
}

// get reads a manifest with the first login that works, because anonymous requests have a lower rate limit: this machine's, the release's, or none.
func (c *Client) get(ctx context.Context, e external) (found *remote.Descriptor, used *authn.AuthConfig, own bool, err error) {
	mine, unreadable := FindLogin(e.ref.String())
	logins := []*authn.AuthConfig{nil}
	if stored, has := c.Logins[e.ref.Context().RegistryStr()]; has {
		logins = slices.Insert(logins, 0, &stored)
	}
	if mine != nil {
		logins = slices.Insert(logins, 0, mine)
	}
	for _, login := range logins {
		found, refused := remote.Get(e.ref, e.options(ctx, login)...)
		if refused == nil {
			return found, login, login != nil && login == mine, nil
		}
		if err == nil {
			err = refused
		}
		if !isDenial(refused) {
			break
		}
	}
	switch {
	case isStatus(err, http.StatusTooManyRequests) && mine == nil:
		err = errors.New("the registry's rate limit for anonymous requests is reached: log in, or try again later")
	case isStatus(err, http.StatusTooManyRequests):
		err = errors.New("the registry's rate limit for your login is reached: try again later")
	case isStatus(err, http.StatusNotFound):
		err = ErrNotFound
	}
	if unreadable != nil { // as text, because plain would drop it
		err = fmt.Errorf("%s; %w", plain(err).Error(), unreadable)
	}
	return nil, nil, false, plain(err)
}

// Check asks another registry whether a node with that login, or without one, could pull an image. It counts against no rate limit of Docker Hub.
// The errors are ErrNotFound, ErrDenied, and those of the connection.
func (c *Client) Check(ctx context.Context, ref string, login *authn.AuthConfig) error {
	e, err := c.external(ref)
	if err != nil {
		return err
	}
	switch _, err = remote.Head(e.ref, e.options(ctx, login)...); {
	case isStatus(err, http.StatusNotFound):
		return ErrNotFound
	case isDenial(err):
		return ErrDenied
	}
	return err
}

// Copy prepares an image for Push. An image of another registry keeps only the given platforms; one of this cluster stays whole, and so keeps its
// digest. The push downloads the layers that its target lacks, so ctx must last until then.
func (c *Client) Copy(ctx context.Context, ref string, platforms []string) (*Source, error) {
	found, err := c.describe(ctx, ref)
	if err != nil {
		return nil, err
	}
	return build(func(s *Source) error {
		if !found.MediaType.IsIndex() {
			image, err := found.Image()
			if err != nil {
				return err
			}
			return s.addRemoteImage(image)
		}
		index, err := found.ImageIndex()
		if err != nil {
			return err
		}
		if imagename.IsLocal(ref) {
			return s.addWholeIndex(index)
		}
		return s.addRemoteIndex(index, platforms)
	})
}

func (c *Client) describe(ctx context.Context, ref string) (*remote.Descriptor, error) {
	if imagename.IsLocal(ref) {
		parsed, err := name.ParseReference(ref)
		if err != nil {
			return nil, err
		}
		found, err := remote.Get(parsed, c.options(ctx)...)
		return found, plain(err)
	}
	e, err := c.external(ref)
	if err != nil {
		return nil, err
	}
	found, _, _, err := c.get(ctx, e)
	return found, err
}

func (s *Source) addWholeIndex(index v1.ImageIndex) error {
	all, manifestErr := index.IndexManifest()
	raw, rawErr := index.RawManifest()
	mediaType, typeErr := index.MediaType()
	if err := errors.Join(manifestErr, rawErr, typeErr); err != nil {
		return err
	}
	for _, child := range all.Manifests {
		image, err := index.Image(child.Digest)
		if err == nil {
			err = s.addRemoteImage(image)
		}
		if err != nil {
			return fmt.Errorf("%s: %w", child.Digest, err)
		}
	}
	s.addManifest(mediaType, raw)
	return nil
}

func (s *Source) addRemoteIndex(index v1.ImageIndex, platforms []string) error {
	all, err := index.IndexManifest()
	if err != nil {
		return err
	}
	mediaType, err := index.MediaType()
	if err != nil {
		return err
	}
	kept := v1.IndexManifest{SchemaVersion: 2, MediaType: mediaType}
	for _, child := range all.Manifests {
		if child.Platform == nil || !slices.Contains(platforms, platformName(*child.Platform)) {
			continue
		}
		image, err := index.Image(child.Digest)
		if err == nil {
			err = s.addRemoteImage(image)
		}
		if err != nil {
			return fmt.Errorf("%s: %w", child.Platform, err)
		}
		kept.Manifests = append(kept.Manifests, child)
	}
	if len(kept.Manifests) == 0 {
		return &PlatformError{Nodes: platforms}
	}
	_, err = s.encodeManifest(mediaType, kept)
	return err
}

func (s *Source) addRemoteImage(image v1.Image) error {
	manifest, manifestErr := image.Manifest()
	raw, rawErr := image.RawManifest()
	mediaType, typeErr := image.MediaType()
	config, configErr := image.RawConfigFile()
	if err := errors.Join(manifestErr, rawErr, typeErr, configErr); err != nil {
		return err
	}
	if _, err := s.addConfig(manifest.Config.MediaType, config); err != nil {
		return err
	}
	for _, descriptor := range manifest.Layers {
		layer, err := image.LayerByDigest(descriptor.Digest)
		if err != nil {
			return err
		}
		s.addBlob(blob{descriptor, layer.Compressed})
	}
	s.addManifest(mediaType, raw)
	return nil
}
