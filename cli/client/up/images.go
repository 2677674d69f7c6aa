package up

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/compose-spec/compose-go/v2/types"
	dockerref "github.com/distribution/reference"
	"github.com/google/go-containerregistry/pkg/authn"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"golang.org/x/sync/errgroup"

	"shoal/cli/client/builder"
	"shoal/cli/client/compose"
	"shoal/cli/client/images"
	"shoal/cli/client/stdio"
	"shoal/internal/imagename"
)

const (
	parallelInspections = 8
	inspectTimeout      = time.Minute
)

// imageSet pins, builds and pushes the images of a Compose project. The nil set has no images.
type imageSet struct {
	flags    *Command
	target   *target
	project  *compose.Project
	std      stdio.Streams
	registry *images.Client
	// platforms are those of the nodes.
	platforms []string
	// last is the state of the current release, and next the state of the new one.
	last, next state
	findings   []compose.Finding

	builder builder.Builder // empty until it is needed
	scratch string          // likewise
	pending []pendingPush
}

type pendingPush struct {
	source *images.Source
	target images.Target
}

func newImageSet(flags *Command, t *target, project *compose.Project, std stdio.Streams) (*imageSet, error) {
	registry, err := images.New(t.cluster.Config)
	return &imageSet{flags: flags, target: t, project: project, std: std, registry: registry}, err
}

func (s *imageSet) readCluster(ctx context.Context) (err error) {
	s.last, err = s.target.readState(ctx)
	s.next = state{Salt: s.last.Salt, Images: map[string]pinned{}, Logins: map[string]authn.AuthConfig{}}
	if err != nil || len(s.externals())+len(s.project.ServicesWithBuild()) == 0 {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	if s.platforms, err = s.registry.Platforms(ctx); err == nil && len(s.platforms) == 0 {
		err = errors.New("the cluster has no node that runs pods")
	}
	return err
}

// external is an image from a registry, and its users, by their keys in compose.Input.Images.
type external struct {
	reference, platform string
	refresh             bool
	users               []string

	pinned pinned
	login  *authn.AuthConfig
	err    error
}

// resolve returns the images by the keys of compose.Input.Images. It inspects before it builds, because a wrong name is found faster.
func (s *imageSet) resolve(ctx context.Context) (map[string]compose.Image, error) {
	externals, resolved := s.externals(), map[string]compose.Image{}
	var group errgroup.Group
	group.SetLimit(parallelInspections)
	for key, e := range externals {
		group.Go(func() error { s.inspect(ctx, e, s.last.Images[key]); return nil })
	}
	problems := []error{group.Wait()}
	for _, key := range slices.Sorted(maps.Keys(externals)) {
		problems = append(problems, externals[key].err)
	}
	if err := errors.Join(problems...); err != nil {
		return nil, err
	}
	asked := map[string]bool{}
	for _, key := range slices.Sorted(maps.Keys(externals)) {
		e := externals[key]
		s.next.Images[key] = e.pinned
		image := e.pinned.Image
		if e.pinned.Private != "" && s.keepLogin(ctx, e, asked) {
			image.PullSecret = pullSecretName(s.target.release)
		}
		for _, user := range e.users {
			resolved[user] = image
		}
	}
	return resolved, s.buildAll(ctx, resolved)
}

// builtBy returns the service that builds a service's image, or "". Services often name the image that another one builds.
func builtBy(project *compose.Project, service types.ServiceConfig) string {
	if service.Build != nil {
		return service.Name
	}
	for _, name := range project.ServiceNames() {
		// Without `image`, Compose names a built image after the project and the service.
		if other := project.Services[name]; other.Build != nil && sameImage(cmp.Or(other.Image, project.Name+"-"+name), service.Image) {
			return name
		}
	}
	return ""
}

// sameImage compares names as Docker does: app is docker.io/library/app:latest.
func sameImage(a, b string) bool {
	first, firstErr := dockerref.ParseDockerRef(a)
	second, secondErr := dockerref.ParseDockerRef(b)
	return a == b || firstErr == nil && secondErr == nil && first.String() == second.String()
}

func (s *imageSet) externals() map[string]*external {
	all := map[string]*external{}
	add := func(user, reference, platform string, refresh bool) {
		key := strings.TrimSpace("image " + reference + " " + platform)
		if all[key] == nil {
			all[key] = &external{reference: reference, platform: platform}
		}
		// Like a local image in Docker, a pushed image takes effect without --pull.
		all[key].refresh = all[key].refresh || refresh || s.flags.Pull || imagename.IsLocal(reference)
		all[key].users = append(all[key].users, user)
	}
	for _, name := range s.project.ServiceNames() {
		service := s.project.Services[name]
		policy, _, _ := service.GetPullPolicy() // the schema has checked the value
		if builtBy(s.project, service) == "" && policy != types.PullPolicyNever {
			add(name, service.Image, platformOf(service), policy == types.PullPolicyAlways || policy == types.PullPolicyRefresh)
		}
		for _, volume := range service.Volumes {
			if volume.Type == types.VolumeTypeImage {
				add(compose.MountedImage(volume.Source), volume.Source, "", false)
			}
		}
	}
	return all
}

// platformOf returns the platform that a service asks for, or "".
func platformOf(service types.ServiceConfig) string {
	if architecture := compose.Architecture(service.Platform); architecture != "" {
		return "linux/" + architecture
	}
	return ""
}

func (s *imageSet) inspect(ctx context.Context, e *external, last pinned) {
	reference, platforms := e.reference, s.platforms
	if e.pinned = last; last.Reference != "" && !e.refresh && !imagename.IsLocal(last.Reference) {
		if last.Private == "" || !s.flags.WithRegistryAuth {
			return
		}
		reference = last.Reference // only for the login
	}
	if e.platform != "" {
		platforms = []string{e.platform}
	}
	ctx, cancel := context.WithTimeout(ctx, inspectTimeout)
	defer cancel()
	info, err := s.registry.Inspect(ctx, reference, platforms...)
	if _, wrongPlatform := errors.AsType[*images.PlatformError](err); wrongPlatform {
		e.err = fmt.Errorf("%s: %w", e.users[0], err)
	} else if err != nil {
		e.err = fmt.Errorf("%s: %w\n  fix: check the name and your login; upload a local image with `peer image push`; "+
			"or set `pull_policy: never` for an image that the nodes have", e.users[0], err)
	}
	e.pinned, e.login = pinned{Image: imageOf(info.Reference, info.Platforms, info.Config)}, info.Login
	if info.Login != nil {
		e.pinned.Private = info.Registry
	}
}

// keepLogin reports whether the release has a login for a private image. A login is copied only with the user's consent, because everybody who
// may read the namespace's Secrets gets it.
func (s *imageSet) keepLogin(ctx context.Context, e *external, asked map[string]bool) bool {
	registry := e.pinned.Private
	if !asked[registry] {
		asked[registry] = true
		old, had := s.last.Logins[registry]
		mayAsk := !had && e.login != nil && !s.flags.Yes && !s.flags.DryRun && stdio.IsTerminal(s.std.In)
		question := fmt.Sprintf("%s is private. Copy your login for %s into namespace %s?", e.reference, registry, s.target.namespace)
		switch {
		case e.login != nil && s.flags.WithRegistryAuth, mayAsk && ask(ctx, s.std, question) == nil:
			s.next.Logins[registry] = *e.login
		case had:
			s.next.Logins[registry] = old
		default:
			s.findings = append(s.findings, compose.Finding{
				Severity: compose.Warning, Key: e.reference,
				Message: "the nodes need a login for " + registry + "; if they have none, --with-registry-auth copies yours",
			})
		}
	}
	_, has := s.next.Logins[registry]
	return has
}

func imageOf(reference string, platforms []string, config v1.Config) compose.Image {
	image := compose.Image{
		Reference: reference, Entrypoint: config.Entrypoint, Cmd: config.Cmd, Shell: config.Shell, Volumes: slices.Sorted(maps.Keys(config.Volumes)),
	}
	for _, platform := range platforms {
		if architecture := compose.Architecture(platform); architecture != "" && !slices.Contains(image.Architectures, architecture) {
			image.Architectures = append(image.Architectures, architecture)
		}
	}
	for _, text := range slices.Sorted(maps.Keys(config.ExposedPorts)) {
		if port, err := strconv.ParseUint(strings.TrimSuffix(text, "/tcp"), 10, 16); err == nil {
			image.Ports = append(image.Ports, int32(port))
		}
	}
	if check := config.Healthcheck; check != nil { // the conversion takes 0 for the default
		image.HealthCheck = &types.HealthCheckConfig{
			Test: check.Test, Interval: new(types.Duration(check.Interval)), Timeout: new(types.Duration(check.Timeout)),
			Retries: new(uint64(max(check.Retries, 0))),
		}
	}
	return image
}

// pack turns local files into images, and returns their references by name.
func (s *imageSet) pack(ctx context.Context, uploads []compose.Upload) (map[string]string, error) {
	references := map[string]string{}
	for _, upload := range uploads {
		local, key := s.project.Paths[upload.Source], "upload "+upload.Name
		selection := images.Selection{Omit: local.Omits, Create: upload.MountPoints, FileName: compose.UploadedFile}
		// The files keep their times, by which web servers tell browsers of a change. A checkout changes only the times, and must restart nothing.
		content, err := images.Fingerprint(upload.Source, selection)
		if err != nil {
			return nil, err
		}
		entry := s.last.Images[key]
		if entry.Input != content || s.flags.Pull || s.lost(ctx, entry) {
			source, err := images.FromSelection(upload.Source, selection)
			if err != nil {
				return nil, err
			}
			entry = pinned{Image: compose.Image{Reference: s.schedule(source, upload.Name)}, Input: content}
		}
		s.next.Images[key], references[upload.Name] = entry, entry.Reference
	}
	return references, nil
}

// lost reports whether the registry lacks an image of the current release, as it does after a restore from a backup. A failed request proves
// nothing, and must not hold up a release that needs no push.
func (s *imageSet) lost(ctx context.Context, last pinned) bool {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	has, err := s.registry.Has(ctx, last.Reference)
	if err != nil {
		fmt.Fprintln(s.std.Err, "warning:", stdio.Plain(fmt.Sprintf("could not check that the registry still has %s: %v", last.Reference, err)))
	}
	return err == nil && !has
}

// checkState refuses a release that was prepared from an outdated state. A build takes minutes, and the plan's base guards only the time after
// it, so the release would bring back the pins and logins that another user has just replaced.
func (s *imageSet) checkState(ctx context.Context) error {
	if s == nil {
		return nil
	}
	current, err := s.target.readState(ctx)
	if err == nil && current.stored != s.last.stored {
		return fmt.Errorf("release %s changed while its images were prepared, so nothing was changed: run the command again", s.target.release)
	}
	return err
}

// schedule notes an image for the push, and returns the reference that it will have.
func (s *imageSet) schedule(source *images.Source, app string) string {
	target := images.Target{Namespace: s.target.namespace, App: app}
	s.pending = append(s.pending, pendingPush{source, target})
	return target.Reference(source)
}

func (s *imageSet) push(ctx context.Context, out io.Writer) error {
	if s == nil {
		return nil
	}
	s.registry.Progress = func(line string) { fmt.Fprintln(out, " ", stdio.Plain(line)) }
	for _, p := range s.pending {
		fmt.Fprintf(out, "Pushing %s/%s/%s\n", imagename.Host, p.target.Namespace, p.target.App)
		if _, err := s.registry.Push(ctx, p.source, p.target); err != nil {
			return fmt.Errorf("push %s: %w; the release was not changed", p.target.App, err)
		}
	}
	return nil
}

func (s *imageSet) close() (err error) {
	if s == nil {
		return nil
	}
	for _, p := range s.pending {
		err = errors.Join(err, p.source.Close())
	}
	return errors.Join(err, os.RemoveAll(s.scratch)) // which does nothing for ""
}
