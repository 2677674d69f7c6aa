//go:build linux

package imagestore

import (
	"context"
	"errors"
	"fmt"

	"github.com/containerd/containerd/v2/client"
	"github.com/containerd/containerd/v2/core/images"
	"github.com/containerd/containerd/v2/core/remotes"
	"github.com/containerd/containerd/v2/core/remotes/docker"
	"github.com/containerd/errdefs"
	"github.com/containerd/platforms"

	"shoal/runtime/containerd/failure"
	"shoal/runtime/engine"
)

// Pull implements engine.Images.
func (s *Store) Pull(ctx context.Context, ref string, auth []engine.Auth, progress func(engine.Progress)) (engine.Image, error) {
	named, err := parseReference(ref)
	if err != nil {
		return engine.Image{}, err
	}
	return s.once(ctx, named.String(), func() (any, error) { return s.pull(s.in(ctx), named.String(), auth, progress) })
}

// once shares one pull among concurrent callers with the same key.
func (s *Store) once(ctx context.Context, key string, pull func() (any, error)) (engine.Image, error) {
	for {
		result, err, _ := s.pulls.Do(key, pull)
		if err == nil {
			return result.(engine.Image), nil
		}
		// The one who pulled for both of us gave up; we did not.
		if ctx.Err() == nil && (errors.Is(err, context.Canceled) || errors.Is(err, context.DeadlineExceeded)) {
			continue
		}
		return engine.Image{}, err
	}
}

// pull tries one credential after the other, then none. Any error of the registry's
// makes it try the next: some say to the wrong account that there is no such image.
func (s *Store) pull(ctx context.Context, name string, auth []engine.Auth, progress func(engine.Progress)) (image engine.Image, err error) {
	var failed error
	for _, credential := range append(auth, engine.Auth{}) {
		info, err := s.pullAs(ctx, name, credential, progress)
		switch {
		case err == nil:
			image = info.public()
			if credential != (engine.Auth{}) {
				image.Auth = &credential
			}
			return image, nil
		case ctx.Err() != nil:
			return image, ctx.Err()
		case errdefs.IsUnavailable(err):
			return image, failure.Engine(err)
		case failure.DiskFull(err):
			return image, fmt.Errorf("%w: %s: %w", engine.ErrImagePull, name, explainPull(err))
		}
		if failed == nil {
			failed = err
		}
	}
	return image, fmt.Errorf("%w: %s: %w", engine.ErrImagePull, name, explainPull(failed))
}

func (s *Store) pullAs(ctx context.Context, name string, auth engine.Auth, progress func(engine.Progress)) (*Image, error) {
	return s.pullSharing(ctx, docker.NewResolver(docker.ResolverOptions{Hosts: s.hosts(ctx, auth)}), name, progress)
}

// pullSharing takes layers from neighbours where they have them. If one of them sends something else, all come from the registry.
func (s *Store) pullSharing(ctx context.Context, registry remotes.Resolver, name string, progress func(engine.Progress)) (*Image, error) {
	if s.config.Neighbours == nil {
		return s.pullFrom(ctx, registry, name, progress)
	}
	shared := &sharing{Resolver: registry, store: s}
	info, err := s.pullFrom(ctx, shared, name, progress)
	if err == nil || ctx.Err() != nil {
		return info, err
	}
	damaged, failed := shared.discard(ctx)
	if !damaged {
		return nil, err
	}
	s.config.Logger.Warn("a layer from another node is corrupt; fetching it again", "image", name, "error", err)
	if failed != nil {
		return nil, errors.Join(err, failed)
	}
	return s.pullFrom(ctx, registry, name, progress)
}

func (s *Store) pullFrom(ctx context.Context, resolver remotes.Resolver, name string, progress func(engine.Progress)) (*Image, error) {
	track := newTracker(s.config.Client.ContentStore(), progress)
	ctx, giveUp := context.WithCancelCause(ctx)
	defer giveUp(nil)
	stop := track.start(ctx, giveUp)
	defer stop()
	image, err := s.config.Client.Pull(ctx, name,
		client.WithPullUnpack,
		client.WithUnpackOpts([]client.UnpackOpt{durably()}),
		client.WithPullSnapshotter(s.config.Snapshotter),
		client.WithPlatformMatcher(platforms.Default()),
		client.WithResolver(resolver),
		client.WithImageHandlerWrapper(track.wrap),
	)
	if errors.Is(context.Cause(ctx), errStalled) {
		return nil, errStalled
	}
	if err != nil {
		return nil, err
	}
	return s.indexImage(ctx, images.Image{Name: image.Name(), Target: image.Target()})
}

// explainPull says in one sentence what users need to know.
func explainPull(err error) error {
	switch {
	case failure.DiskFull(err):
		return failure.Disk(err)
	case unauthorized(err):
		return fmt.Errorf("the registry refuses access (wrong or missing credentials, or a private image): %w", err)
	case errdefs.IsNotFound(err):
		return fmt.Errorf("no such image in the registry: %w", err)
	}
	return err
}
