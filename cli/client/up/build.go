package up

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"

	"shoal/cli/client/builder"
	"shoal/cli/client/compose"
	"shoal/cli/client/images"
	"shoal/cli/client/stdio"
	"shoal/internal/warning"
)

// preferPublished turns services with both image and build into services that pull, where Compose would pull.
func (s *imageSet) preferPublished(ctx context.Context) {
	for _, name := range s.services() {
		service := s.project.Services[name]
		policy, _, _ := service.GetPullPolicy() // the schema has checked the value
		if service.Build == nil || service.Image == "" || policy == types.PullPolicyNever || policy == types.PullPolicyBuild {
			continue
		}
		key := imageKey(service.Image, platformOf(service))
		wasBuilt := s.pin(buildKey(name)).Reference != ""
		wasPulled := s.flags.Docker.KeepOthers && !s.flags.Build && !wasBuilt && s.pin(key).Reference != ""
		_, canBuild := builder.Dockerfile(service.Build)
		pull := !canBuild
		switch {
		case wasPulled || s.isChosen(key):
			pull = true
			if canBuild {
				fmt.Fprintf(s.std.Err, "note: %s has the image that was pulled; --build builds it\n", name)
			}
		case s.flags.NoBuild || s.isChosen(buildKey(name)):
			pull = !wasBuilt
		case canBuild && service.PullPolicy != "" && (!wasBuilt || policy == types.PullPolicyAlways || policy == types.PullPolicyRefresh):
			pull = s.isPublished(ctx, service)
		}
		if pull {
			delete(s.last.Images, buildKey(name))
			delete(s.spare, buildKey(name))
			service.Build = nil
			s.project.Services[name] = service
		}
	}
}

func (s *imageSet) isPublished(ctx context.Context, service types.ServiceConfig) bool {
	if s.pin(imageKey(service.Image, platformOf(service))).Reference != "" {
		return true
	}
	ctx, cancel := context.WithTimeout(ctx, inspectTimeout)
	defer cancel()
	_, err := s.registry.Inspect(ctx, service.Image, s.platforms...)
	if err != nil {
		warning.Cost.Printf(s.std.Err, "%s", stdio.Plain(fmt.Sprintf("%s is built, because its image cannot be pulled: %v", service.Name, err)))
	}
	return err == nil
}

// buildAll adds the built images to resolved. Services with the same build share one image.
func (s *imageSet) buildAll(ctx context.Context, resolved map[string]compose.Image) error {
	var built []types.ServiceConfig
	for _, name := range s.services() {
		service := s.project.Services[name]
		if service.Build == nil {
			continue
		}
		s.resolved[buildKey(name)] = true
		same := slices.IndexFunc(built, func(other types.ServiceConfig) bool {
			return reflect.DeepEqual(other.Build, service.Build) && other.Platform == service.Platform
		})
		if same >= 0 {
			s.next.Images[buildKey(name)] = s.next.Images[buildKey(built[same].Name)]
			continue
		}
		entry, err := s.build(ctx, service)
		if err != nil {
			return fmt.Errorf("services.%s.build: %w", name, err)
		}
		s.next.Images[buildKey(name)] = entry
		built = append(built, service)
	}
	for _, name := range s.services() {
		if by := builtBy(s.project, s.project.Services[name]); by != "" {
			resolved[name] = s.next.Images[buildKey(by)].Image
		}
	}
	return nil
}

// bases returns the services whose images a build uses, by the name that its Dockerfile has for them. They need not be deployed.
func (s *imageSet) bases(service types.ServiceConfig) map[string]types.ServiceConfig {
	all, bases := s.project.AllServices(), map[string]types.ServiceConfig{}
	for _, image := range builder.BaseImages(service.Build) {
		for _, name := range slices.Sorted(maps.Keys(all)) {
			other := all[name]
			if other.Build != nil && name != service.Name && !reflect.DeepEqual(other.Build, service.Build) &&
				service.Build.AdditionalContexts[image] == "" && sameImage(cmp.Or(other.Image, s.project.Name+"-"+name), image) {
				bases[image] = other
			}
		}
	}
	for name, source := range service.Build.AdditionalContexts {
		if other, is := strings.CutPrefix(source, types.ServicePrefix); is {
			bases[name] = all[other]
		}
	}
	return bases
}

// buildLocally builds an image in the builder's store, after its bases, and returns its tag and ID.
func (s *imageSet) buildLocally(ctx context.Context, service types.ServiceConfig, platform string) (tag, id string, err error) {
	tag = s.localTag(compose.Name(service.Name), platform)
	if id, begun := s.built[tag]; begun && id == "" {
		return "", "", fmt.Errorf("the build of %s depends on itself", service.Name)
	} else if begun {
		return tag, id, nil
	}
	s.built[tag] = ""
	job := builder.Job{Project: s.project.Project, Build: service.Build, Platform: platform, Tag: tag, Pull: s.flags.Pull, Bases: map[string]string{}}
	for name, base := range s.bases(service) {
		job.Bases[name] = base.Image
		if base.Build == nil { // it is pulled
			continue
		}
		if job.Bases[name], _, err = s.buildLocally(ctx, base, platform); err != nil {
			return "", "", err
		}
	}
	if !s.checked[service.Name] { // each platform has a build
		s.checked[service.Name] = true
		if err := s.checkWithheldFiles(ctx, service); err != nil {
			return "", "", err
		}
	}
	fmt.Fprintf(s.std.Err, "Building %s for %s with %s\n", service.Name, platform, s.builder)
	s.built[tag], err = s.builder.Build(ctx, job, s.std.Err)
	return tag, s.built[tag], err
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
	last, platforms := s.pin(buildKey(service.Name)), buildPlatforms(service, s.platforms)
	switch {
	case s.promotion != nil:
		return s.promoteBuild(ctx, service, platforms)
	case s.flags.NoBuild && last.Reference == "":
		return entry, errors.New("the current release has no image of this service: leave out --no-build")
	case (s.flags.Docker.oneOff && !s.flags.Build || s.isChosen(buildKey(service.Name))) && last.Reference != "" && !s.lost(ctx, last):
		fmt.Fprintf(s.std.Err, "note: %s has the image of its last build; --build builds it first\n", service.Name)
		return last, nil
	case s.flags.NoBuild:
		if s.lost(ctx, last) {
			warning.Unavailable.Printf(s.std.Err, "the registry has lost the image of %s, which nodes may need: leave out --no-build", service.Name)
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
		tag, id, err := s.buildLocally(ctx, service, platform)
		if err != nil {
			return entry, err
		}
		tags, ids = append(tags, tag), append(ids, id)
	}
	entry.Input = strings.Join(ids, " ")
	s.results = append(s.results, entry.Input)
	if entry.Input == last.Input && !s.flags.Pull && !s.lost(ctx, last) {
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
