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
	"shoal/internal/rules/imagename"
	"shoal/internal/warning"
	"shoal/peer/apps/release/composediff"
	"shoal/peer/wire/releaseapi"
)

const (
	parallelInspections = 8
	inspectTimeout      = time.Minute
	// checkTimeout is short, because an unchanged project must deploy without its registries.
	checkTimeout = 5 * time.Second
)

// imageSet pins, builds and pushes the images of a Compose project. The nil set has no images.
type imageSet struct {
	flags    *Command
	target   *target
	project  *compose.Project
	std      stdio.Streams
	registry *images.Client
	scope    *scope
	// promotion is set by --images-from.
	promotion *promotion
	// platforms are those of the nodes.
	platforms []string
	// last is the state of the current release, and next the state of the new one.
	last, next state
	// lastCommit is that of the current release's images. It is read only if some of them stay.
	lastCommit *releaseapi.GitCommit
	// spare are the spare pins that apply, and stored all of them. resolved are the keys of the pins that this command uses.
	spare, stored sparePins
	resolved      map[string]bool
	// images are the result of resolve.
	images   map[string]compose.Image
	findings []compose.Finding
	// sources describe the uploads that were packed, and the Secrets that hold files.
	sources composediff.Sources

	builder builder.Builder // empty until it is needed
	scratch string          // likewise
	// built has the IDs of this run's builds by their local tags, and "" while one is in progress.
	built map[string]string
	// checked are the services whose build contexts were checked.
	checked map[string]bool
	// results are the values of pinned.Input that this run's builds have had.
	results []string
	pending []pendingPush
	// packed are the uploads, by their references.
	packed map[string]packedUpload
	// unkept is why the spare pins were not saved.
	unkept error
}

type pendingPush struct {
	source *images.Source
	target images.Target
	isCopy bool
}

func newImageSet(flags *Command, t *target, project *compose.Project, std stdio.Streams) (*imageSet, error) {
	registry, err := images.New(t.cluster.Config)
	if err != nil {
		return nil, err
	}
	registry.Insecure = flags.InsecureRegistry
	return &imageSet{
		flags: flags, target: t, project: project, std: std, registry: registry, built: map[string]string{}, sources: composediff.Sources{},
		checked: map[string]bool{},
	}, nil
}

func (s *imageSet) readCluster(ctx context.Context) (err error) {
	s.last, err = s.target.readState(ctx)
	s.next = state{Salt: s.last.Salt, Images: map[string]pinned{}, Logins: map[string]authn.AuthConfig{}}
	s.registry.Logins = s.last.Logins
	s.resolved = map[string]bool{}
	if err == nil {
		s.stored, _, err = s.target.readSparePins(ctx)
		s.spare = s.stored.newerThan(s.last.Images)
	}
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
	// login is this machine's. expired is set if the registry refuses the release's.
	login   *authn.AuthConfig
	expired bool
	// copy has yet to be pushed to the cluster's registry.
	copy     *images.Source
	findings []compose.Finding
	err      error
}

// resolve returns the images by the keys of compose.Input.Images. It inspects before it builds, because a wrong name is found faster.
func (s *imageSet) resolve(ctx context.Context) (map[string]compose.Image, error) {
	inspect := s.inspectAll
	if s.promotion == nil {
		s.preferPublished(ctx)
	} else {
		s.followPromotion()
		inspect = s.promoteExternals
	}
	externals, resolved := s.externals(), map[string]compose.Image{}
	if err := inspect(ctx, externals); err != nil {
		return nil, err
	}
	asked := map[string]bool{}
	for _, key := range slices.Sorted(maps.Keys(externals)) {
		e := externals[key]
		s.adopt(key, e)
		image := e.pinned.Image
		if e.pinned.Private != "" && s.keepLogin(ctx, e, asked) {
			image.PullSecret = pullSecretName(s.target.release)
		}
		for _, user := range e.users {
			resolved[user] = image
		}
	}
	err := s.buildAll(ctx, resolved)
	s.keepOthers(resolved)
	s.images = resolved
	return resolved, err
}

func (s *imageSet) inspectAll(ctx context.Context, externals map[string]*external) error {
	var group errgroup.Group
	group.SetLimit(parallelInspections)
	for key, e := range externals {
		group.Go(func() error { s.inspect(ctx, e, s.pin(key)); return nil })
	}
	problems := []error{group.Wait()}
	for _, key := range slices.Sorted(maps.Keys(externals)) {
		problems = append(problems, externals[key].err)
	}
	return errors.Join(problems...)
}

// adopt puts the pin of an inspected image into the next state.
func (s *imageSet) adopt(key string, e *external) {
	s.warnOfMovedTag(key, e)
	s.findings = append(s.findings, e.findings...)
	if e.copy != nil {
		s.scheduleCopy(e)
	}
	s.next.Images[key] = e.pinned
	s.resolved[key] = true
}

// services are those whose images are resolved: the ones in scope, and the ones that build their images.
func (s *imageSet) services() []string {
	names := s.project.ServiceNames()
	if s.scope == nil {
		return names
	}
	wanted := map[string]bool{}
	for _, name := range names {
		if s.scope.converts(name) {
			wanted[name] = true
			wanted[builtBy(s.project, s.project.Services[name])] = true
		}
	}
	return slices.DeleteFunc(names, func(name string) bool { return !wanted[name] })
}

// keepOthers carries the pins and logins of the services outside the scope into the next state.
func (s *imageSet) keepOthers(resolved map[string]compose.Image) {
	if s.scope == nil || s.scope.isWhole(s.project) {
		return
	}
	for key, last := range s.last.Images {
		if _, has := s.next.Images[key]; !has {
			s.next.Images[key] = last
		}
	}
	for registry, login := range s.last.Logins {
		if _, has := s.next.Logins[registry]; !has {
			s.next.Logins[registry] = login
		}
	}
	for name, service := range s.project.Services {
		if _, has := resolved[name]; has {
			continue
		}
		last, built := s.next.Images[buildKey(builtBy(s.project, service))]
		if !built {
			last = s.next.Images[imageKey(service.Image, platformOf(service))]
		}
		if _, has := s.next.Logins[last.Private]; has {
			last.PullSecret = pullSecretName(s.target.release)
		}
		resolved[name] = last.Image
	}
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

func imageKey(reference, platform string) string {
	return strings.TrimSpace("image " + reference + " " + platform)
}

func (s *imageSet) externals() map[string]*external {
	all := map[string]*external{}
	add := func(user, reference, platform string, refresh bool) {
		key := imageKey(reference, platform)
		if all[key] == nil {
			all[key] = &external{reference: reference, platform: platform}
		}
		// Like a local image in Docker, a pushed image takes effect without --pull.
		all[key].refresh = all[key].refresh || refresh || s.flags.Pull || imagename.IsLocal(reference)
		all[key].users = append(all[key].users, user)
	}
	for _, name := range s.services() {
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

func architectures(platforms []string) (names []string) {
	for _, platform := range platforms {
		if name := compose.Architecture(platform); name != "" && !slices.Contains(names, name) {
			names = append(names, name)
		}
	}
	return names
}

func imageOf(reference string, platforms []string, config v1.Config) compose.Image {
	image := compose.Image{
		Reference: reference, Entrypoint: config.Entrypoint, Cmd: config.Cmd, Shell: config.Shell, Volumes: slices.Sorted(maps.Keys(config.Volumes)),
		Architectures: architectures(platforms),
	}
	for _, text := range slices.Sorted(maps.Keys(config.ExposedPorts)) {
		if port, err := strconv.ParseUint(strings.TrimSuffix(text, "/tcp"), 10, 16); err == nil {
			image.Ports = append(image.Ports, int32(port))
		}
	}
	if check := config.Healthcheck; check != nil { // the conversion takes 0 for the default
		image.HealthCheck = &types.HealthCheckConfig{
			Test: check.Test, Interval: new(types.Duration(check.Interval)), Timeout: new(types.Duration(check.Timeout)),
			Retries: new(uint64(max(check.Retries, 0))), StartPeriod: new(types.Duration(check.StartPeriod)),
		}
	}
	return image
}

// pack turns local files into images, and returns their references by name.
func (s *imageSet) pack(ctx context.Context, uploads []compose.Upload) (map[string]string, error) {
	references := map[string]string{}
	s.packed = map[string]packedUpload{}
	for _, upload := range uploads {
		local, key := s.project.Paths[upload.Source], "upload "+upload.Name
		selection := images.Selection{
			Omit:   func(name string) bool { return local.Omits(name) || slices.Contains(upload.Omit, name) },
			Create: upload.MountPoints, FileName: compose.UploadedFile, Owner: ownerFunc(upload.Modes, s.project.Owners),
		}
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
			if err := s.noteSource(entry.Reference, upload.Source, selection); err != nil {
				return nil, err
			}
		}
		s.next.Images[key], references[upload.Name] = entry, entry.Reference
		s.packed[entry.Reference] = packedUpload{source: upload.Source, name: local.Name, selection: selection}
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
		warning.Incomplete.Printf(s.std.Err, "%s",
			stdio.Plain(fmt.Sprintf("could not check that the registry still has %s: %v", last.Reference, err)))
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
	s.pending = append(s.pending, pendingPush{source: source, target: target})
	return target.Reference(source)
}

func (s *imageSet) push(ctx context.Context, out io.Writer) error {
	if s == nil {
		return nil
	}
	s.registry.Progress = func(line string) { fmt.Fprintln(out, " ", stdio.Plain(line)) }
	for _, p := range s.pending {
		fmt.Fprintf(out, "Pushing %s/%s/%s\n", imagename.Host, p.target.Namespace, p.target.App)
		if _, err := s.registry.Push(ctx, p.source, p.target); err != nil && p.isCopy && ctx.Err() == nil {
			return copyError{fmt.Errorf("copy %s: %w", p.target.App, err)}
		} else if err != nil {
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
