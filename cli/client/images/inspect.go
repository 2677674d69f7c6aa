package images

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"github.com/google/go-containerregistry/pkg/authn"
	"github.com/google/go-containerregistry/pkg/name"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/remote"

	"shoal/internal/rules/imagename"
)

// ErrNotFound is the error for an image that its registry does not have.
var ErrNotFound = errors.New("no such image")

// Info describes an image in a registry.
type Info struct {
	// Reference is the inspected name, pinned to Digest: nginx:1.27@sha256:…
	Reference string
	// Digest is that of the index, if the image has several platforms.
	Digest string
	// Platforms are those of the image, sorted, such as linux/amd64.
	Platforms []string
	// Config is the configuration for the first requested platform that the image has.
	Config v1.Config
	// Private is set if Registry refuses anonymous access, so that nodes need a login.
	Private bool
	// Login is this machine's login, if Registry accepted one.
	Login    *authn.AuthConfig
	Registry string
}

// Inspect resolves ref, in the cluster's registry or in any other, and reads the configuration for the first of platforms that the image
// has. Without platforms it takes any. The errors are ErrNotFound, *PlatformError, and those of the registry.
func (c *Client) Inspect(ctx context.Context, ref string, platforms ...string) (Info, error) {
	ref, err := c.localName(ctx, ref)
	if err != nil {
		return Info{}, err
	}
	parsed, err := name.ParseReference(ref)
	if err != nil {
		return Info{}, err
	}
	info := Info{Registry: parsed.Context().RegistryStr()}
	var found *remote.Descriptor
	if imagename.IsLocal(ref) {
		found, err = remote.Get(parsed, c.options(ctx)...)
	} else {
		found, err = c.inspectExternal(ctx, ref, &info)
	}
	if isStatus(err, http.StatusNotFound) {
		err = ErrNotFound
	}
	if err == nil {
		unpinned, _, _ := strings.Cut(ref, "@")
		info.Digest, info.Reference = found.Digest.String(), unpinned+"@"+found.Digest.String()
		info.Platforms, info.Config, err = readConfig(found, platforms)
	}
	if isStatus(err, http.StatusTooManyRequests) {
		err = errors.New("the registry's rate limit is reached: log in, or try again later")
	}
	if err != nil {
		return Info{}, fmt.Errorf("%s: %w", ref, plain(err))
	}
	return info, nil
}

// Has reports whether the cluster's registry can serve an image with all its layers.
func (c *Client) Has(ctx context.Context, ref string) (bool, error) {
	parsed, err := name.ParseReference(ref)
	if err != nil {
		return false, err
	}
	if _, err = remote.Head(parsed, c.options(ctx)...); isStatus(err, http.StatusNotFound) {
		return false, nil
	}
	return err == nil, plain(err)
}

func (c *Client) inspectExternal(ctx context.Context, ref string, info *Info) (*remote.Descriptor, error) {
	e, err := c.external(ref)
	if err != nil {
		return nil, err
	}
	found, used, own, err := c.get(ctx, e)
	if own {
		info.Login = used
	}
	if used != nil {
		_, refused := remote.Head(e.ref, e.options(ctx, nil)...)
		info.Private = isDenial(refused)
	}
	return found, err
}

func readConfig(found *remote.Descriptor, wanted []string) ([]string, v1.Config, error) {
	images, err := imagesByPlatform(found)
	if err != nil {
		return nil, v1.Config{}, err
	}
	var have []string
	for platform := range images {
		have = append(have, platform)
	}
	slices.Sort(have)
	if len(wanted) == 0 {
		wanted = have
	}
	for _, platform := range wanted {
		if open, ok := images[withoutVariant(platform)]; ok {
			config, err := open()
			if err != nil {
				return nil, v1.Config{}, err
			}
			return have, config.Config, nil
		}
	}
	return nil, v1.Config{}, &PlatformError{Image: have, Nodes: wanted}
}

// imagesByPlatform fetches the configurations of an index only on demand.
func imagesByPlatform(found *remote.Descriptor) (map[string]func() (*v1.ConfigFile, error), error) {
	images := map[string]func() (*v1.ConfigFile, error){}
	if !found.MediaType.IsIndex() {
		image, err := found.Image()
		if err != nil {
			return nil, err
		}
		config, err := image.ConfigFile()
		if err == nil && config.Architecture != "" {
			images[config.OS+"/"+config.Architecture] = func() (*v1.ConfigFile, error) { return config, nil }
		}
		return images, err
	}
	index, err := found.ImageIndex()
	if err != nil {
		return nil, err
	}
	list, err := index.IndexManifest()
	if err != nil {
		return nil, err
	}
	for _, child := range list.Manifests {
		if child.Platform == nil || child.Platform.Architecture == "unknown" || images[platformName(*child.Platform)] != nil {
			continue
		}
		images[platformName(*child.Platform)] = func() (*v1.ConfigFile, error) {
			image, err := index.Image(child.Digest)
			if err != nil {
				return nil, err
			}
			return image.ConfigFile()
		}
	}
	return images, nil
}
