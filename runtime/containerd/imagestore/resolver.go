//go:build linux

package imagestore

import (
	"context"
	"errors"
	"net/http"
	"strings"

	"github.com/containerd/containerd/v2/core/remotes/docker"
	remoteerrors "github.com/containerd/containerd/v2/core/remotes/errors"

	"shoal/runtime/containerd/registries"
	"shoal/runtime/engine"
)

// hosts says where an image is fetched from: the mirrors, then its registry.
// Credentials are for the registry alone; a mirror must never see them.
func (s *Store) hosts(ctx context.Context, auth engine.Auth) docker.RegistryHosts {
	return func(registry string) ([]docker.RegistryHost, error) {
		list, err := s.config.Registries.Hosts(ctx, registry, s.config.StateDir)
		if err != nil {
			return nil, err
		}
		if own := &list[len(list)-1]; auth != (engine.Auth{}) || !registries.HasCredentials(*own) {
			authorize(own, auth)
		}
		return list, nil
	}
}

// authorize gives a registry the credentials for its images.
func authorize(host *docker.RegistryHost, auth engine.Auth) {
	if auth.RegistryToken != "" {
		host.Authorizer, host.Header = nil, host.Header.Clone()
		if host.Header == nil {
			host.Header = http.Header{}
		}
		host.Header.Set("Authorization", "Bearer "+auth.RegistryToken)
		return
	}
	host.Authorizer = docker.NewDockerAuthorizer(docker.WithAuthClient(host.Client), docker.WithAuthHeader(host.Header),
		docker.WithAuthCreds(func(string) (string, string, error) {
			if auth.IdentityToken != "" {
				return "", auth.IdentityToken, nil // an empty name marks a refresh token
			}
			return auth.Username, auth.Password, nil
		}))
}

// unauthorized reports whether a registry refused the credentials.
func unauthorized(err error) bool {
	if errors.Is(err, docker.ErrInvalidAuthorization) {
		return true
	}
	if unexpected, ok := errors.AsType[remoteerrors.ErrUnexpectedStatus](err); ok {
		return unexpected.StatusCode == http.StatusUnauthorized || unexpected.StatusCode == http.StatusForbidden
	}
	return err != nil && (strings.Contains(err.Error(), "401 Unauthorized") || strings.Contains(err.Error(), "403 Forbidden"))
}
