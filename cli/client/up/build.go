package up

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"

	"shoal/cli/client/builder"
	"shoal/cli/client/compose"
	"shoal/cli/client/images"
)

// buildAll adds the built images to resolved. Services with the same build share one image.
func (s *imageSet) buildAll(ctx context.Context, resolved map[string]compose.Image) error {
	var built []types.ServiceConfig
	for _, name := range s.project.ServiceNames() {
		service := s.project.Services[name]
		if service.Build == nil {
			continue
		}
		same := slices.IndexFunc(built, func(other types.ServiceConfig) bool {
			return reflect.DeepEqual(other.Build, service.Build) && other.Platform == service.Platform
		})
		if same >= 0 {
			s.next.Images["build "+name] = s.next.Images["build "+built[same].Name]
			continue
		}
		entry, err := s.build(ctx, service)
		if err != nil {
			return fmt.Errorf("services.%s.build: %w", name, err)
		}
		s.next.Images["build "+name], built = entry, append(built, service)
	}
	for name, service := range s.project.Services {
		if by := builtBy(s.project, service); by != "" {
			resolved[name] = s.next.Images["build "+by].Image
		}
	}
	return nil
}

// buildPlatforms returns the platforms of the nodes that a service allows.
func buildPlatforms(service types.ServiceConfig, nodes []string) []string {
	if platform := platformOf(service); platform != "" {
		return []string{platform}
	}
	return slices.DeleteFunc(slices.Clone(nodes), func(node string) bool {
		return len(service.Build.Platforms) > 0 && !slices.ContainsFunc(service.Build.Platforms, func(allowed string) bool {
			return compose.Architecture(allowed) == compose.Architecture(node)
		})
	})
}

func (s *imageSet) build(ctx context.Context, service types.ServiceConfig) (entry pinned, err error) {
	last, platforms := s.last.Images["build "+service.Name], buildPlatforms(service, s.platforms)
	switch {
	case s.flags.NoBuild && last.Reference == "":
		return entry, errors.New("the current release has no image of this service: leave out --no-build")
	case s.flags.NoBuild:
		if s.lost(ctx, last) {
			fmt.Fprintf(s.std.Err, "warning: the registry has lost the image of %s, which nodes may need: leave out --no-build\n", service.Name)
		}
		return last, nil
	case len(platforms) == 0:
		return entry, fmt.Errorf("platforms lists none of the nodes' platforms: add %s", strings.Join(s.platforms, " or "))
	case s.builder == "":
		if s.builder, err = builder.Find(ctx, s.flags.Builder); err != nil {
			return entry, err
		}
	}
	app := compose.Name(service.Name)
	var tags, ids []string
	for _, platform := range platforms {
		fmt.Fprintf(s.std.Err, "Building %s for %s with %s\n", service.Name, platform, s.builder)
		tag := s.localTag(app, platform)
		job := builder.Job{Project: s.project.Project, Build: service.Build, Platform: platform, Tag: tag, Pull: s.flags.Pull}
		id, err := s.builder.Build(ctx, job, s.std.Err)
		if err != nil {
			return entry, err
		}
		tags, ids = append(tags, tag), append(ids, id)
	}
	if entry.Input = strings.Join(ids, " "); entry.Input == last.Input && !s.flags.Pull && !s.lost(ctx, last) {
		return last, nil
	}
	source, err := s.export(ctx, tags)
	if err != nil {
		return entry, err
	}
	reference := s.schedule(source, app)
	if built := source.Platforms(); !slices.Equal(built, platforms) { // Buildah 1.28 takes `FROM scratch` steps from another platform's cache
		return entry, fmt.Errorf("%s built %s instead of %s: set `no_cache: true`, or upgrade it",
			s.builder, strings.Join(built, ", "), strings.Join(platforms, ", "))
	}
	config, err := source.Config(platforms...)
	entry.Image = imageOf(reference, source.Platforms(), config)
	return entry, err
}

// localTag names an image in the builder's store. It differs by cluster and namespace: a machine may deploy staging and production at once,
// and each must export its own build.
func (s *imageSet) localTag(app, platform string) string {
	place := sha256.Sum256([]byte(s.target.cluster.Host + " " + s.target.namespace))
	return fmt.Sprintf("localhost/peer/%s/%s:%s-%x", s.target.release, app, compose.Architecture(platform), place[:4])
}

// export reads the images of one build from the builder's store. Docker's default store holds no image of several platforms.
func (s *imageSet) export(ctx context.Context, tags []string) (_ *images.Source, err error) {
	if s.scratch == "" {
		if s.scratch, err = os.MkdirTemp("", "peer-up-"); err != nil {
			return nil, err
		}
	}
	var archives []string
	for i, tag := range tags {
		file := filepath.Join(s.scratch, fmt.Sprintf("%d-%d.tar", len(s.pending), i))
		if err := s.builder.Save(ctx, tag, file); err != nil {
			return nil, err
		}
		archives = append(archives, file)
	}
	return images.OpenArchives(archives...)
}
