package up

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"shoal/cli/client/compose"
	"shoal/cli/client/compose/load"
	"shoal/cli/client/connect"
	"shoal/cli/client/images"
	"shoal/cli/client/stdio"
	"shoal/internal/rules/imagename"
	"shoal/internal/warning"
	"shoal/peer/wire/releaseapi"
)

// promotion is the good revision of another copy of the project, whose images replace all builds and tags.
type promotion struct {
	// name is the release, for messages.
	name     string
	pins     map[string]pinned
	registry *images.Client
	// commit is that of the images, or nil. doubt, if set, says why they may not be what was tested with this checkout's commit.
	commit *releaseapi.GitCommit
	doubt  string
}

func (c *Command) promotes() bool { return c.ImagesFrom != "" || c.FromContext != nil }

func (c *Command) checkPromotionFlags() error {
	switch {
	case c.FromContext != nil && *c.FromContext == "":
		return errors.New("--from-context is empty, perhaps from an unset variable; nothing was changed")
	case c.FromContext != nil && c.ImagesFrom == "" && c.Stage.PreviewName() != "":
		return errors.New("with --preview, --from-context needs --images-from")
	case c.promotes() && (c.Build || c.NoBuild || c.Pull || c.Output == outputYAML):
		return errors.New("--images-from and --from-context choose the images: leave out --build, --no-build, --pull and --output yaml")
	}
	return nil
}

// openPromotion reads the revision that --images-from and --from-context select. It returns nil without those flags.
func (c *Command) openPromotion(ctx context.Context, source *connect.Source, std stdio.Streams, options load.Options,
	d *deployment) (*promotion, error) {
	if !c.promotes() {
		return nil, nil
	}
	id, flags := load.Named(d.id.Base, cmp.Or(c.ImagesFrom, c.Stage)), Project{Flags: c.Flags}
	if c.FromContext != nil {
		flags.Context = *c.FromContext
	}
	from, err := flags.connectTo(ctx, source, id, compose.Name(id.Name))
	if err != nil {
		return nil, err
	}
	if from.cluster.Host == d.cluster.Host && from.namespace == d.namespace && from.release == d.release {
		return nil, fmt.Errorf("the images would come from %s, which this command deploys", from)
	}
	revision, err := from.releases.Current(ctx, from.release)
	switch {
	case apierrors.IsNotFound(err):
		return nil, fmt.Errorf("there is no %s to take the images from; nothing was changed", from)
	case err != nil:
		return nil, fmt.Errorf("read the images of %s: %w", from, err)
	case revision.State != releaseapi.Good:
		return nil, fmt.Errorf("revision %d of %s is %s, and only the images of a good revision are promoted; nothing was changed",
			revision.Revision, from, revision.State)
	}
	p := &promotion{name: "release " + from.release}
	if p.pins, err = pinsOf(revision); err != nil {
		return nil, err
	}
	fmt.Fprintf(std.Out, "The images are those of revision %d of %s.\n", revision.Revision, from)
	if head, err := from.headRevision(ctx); err == nil && head != revision.Revision {
		warning.Surprise.Printf(std.Out, "revision %d of %s was rolled back, so its images are not promoted", head, p.name)
	}
	if p.commit, err = from.deployedCommit(ctx, revision, d.checkout.commit); err != nil {
		return nil, err
	}
	if err := c.checkPromotedCommit(ctx, std, d.checkout.commit, p); err != nil {
		return nil, err
	}
	if keys := otherBuilds(ctx, options, from, d.images.project); len(keys) > 0 {
		reason := fmt.Sprintf("%s: differs in %s, and the promoted image has the arguments of that build", strings.Join(keys, ", "), p.name)
		if err := c.consent(ctx, std, riskOtherBuild, reason, "give both the same `build`, or build here without --images-from"); err != nil {
			return nil, err
		}
	}
	p.registry, err = images.New(from.cluster.Config)
	return p, err
}

// pinsOf reads the state among a revision's manifests. The Secret itself may be that of a later revision by now.
func pinsOf(revision *releaseapi.Release) (map[string]pinned, error) {
	for _, manifest := range revision.Manifests {
		var secret corev1.Secret
		var s state
		if json.Unmarshal(manifest, &secret) == nil && secret.Kind == "Secret" && secret.Name == stateName(revision.Name) {
			err := json.Unmarshal(secret.Data[stateKey], &s)
			return s.Images, err
		}
	}
	return nil, fmt.Errorf("the images of release %s are listed in its Secret %s, which you cannot read: you need the role edit in namespace %s",
		revision.Name, stateName(revision.Name), revision.Namespace)
}

// checkPromotedCommit keeps tested images from running with untested files.
func (c *Command) checkPromotedCommit(ctx context.Context, std stdio.Streams, own *releaseapi.GitCommit, p *promotion) error {
	switch tested := p.commit; {
	case tested.IsValid() && tested.Dirty && (!own.IsValid() || own.ID == tested.ID):
		p.doubt = fmt.Sprintf("%s runs commit %s, so the promoted images may have uncommitted work that nobody has tested", p.name, tested)
	case !own.IsValid() || !tested.IsValid():
		warning.Incomplete.Printf(std.Out,
			"without both Git commits, nothing shows that this checkout has the files that the images were tested with")
	case own.ID != tested.ID && own.ID == tested.OfCheckout().ID:
		p.doubt = fmt.Sprintf("%s was deployed from this commit, but has kept the images of commit %s", p.name, tested)
	case own.ID != tested.ID:
		return c.consent(ctx, std, riskOtherCommit, fmt.Sprintf("%s runs commit %s, but the Compose files and the mounted files come from "+
			"this checkout, which has %s", p.name, tested, own), "check out that commit, or deploy this one there first")
	case own.Dirty:
		warning.Surprise.Printf(std.Out, "%s runs commit %s, and this checkout has uncommitted changes", p.name, tested)
	}
	return nil
}

// otherBuilds returns the keys of the builds that differ in the other copy. That copy's files may need variables which this machine lacks.
func otherBuilds(ctx context.Context, options load.Options, from *target, project *compose.Project) (keys []string) {
	options.Stage = from.id.Stage
	options.Preview = nil
	options.ModelOnly = true
	options.EnvFiles = nil
	options.Stored, _ = from.readVariables(ctx)
	other, _, err := load.Project(ctx, options)
	if err != nil {
		return nil
	}
	for _, name := range project.ServicesWithBuild() {
		if build := other.Services[name].Build; build != nil && !reflect.DeepEqual(build, project.Services[name].Build) {
			keys = append(keys, "services."+name+".build")
		}
	}
	return keys
}

// followPromotion lets a service with both image and build pull if the other copy has pulled.
func (s *imageSet) followPromotion() {
	for name, service := range s.project.Services {
		pins := s.promotion.pins
		if pins[buildKey(name)].Reference == "" && pins[imageKey(service.Image, platformOf(service))].Reference != "" {
			service.Build = nil
			s.project.Services[name] = service
		}
	}
}

// promoteExternals pins the images of other registries as the other copy has.
func (s *imageSet) promoteExternals(ctx context.Context, externals map[string]*external) (err error) {
	for _, key := range slices.Sorted(maps.Keys(externals)) {
		e, pin := externals[key], s.promotion.pins[key]
		platforms := s.platforms
		if e.platform != "" {
			platforms = []string{e.platform}
		}
		origin := cmp.Or(pin.Origin, pin.Reference)
		has := func(architecture string) bool { return slices.Contains(pin.Architectures, architecture) }
		switch {
		case origin == "":
			e.warn(warning.Surprise, "%s does not run this image, so it is not promoted", s.promotion.name)
			s.inspect(ctx, e, s.pin(key))
		case len(pin.Architectures) > 0 && !slices.ContainsFunc(architectures(platforms), has):
			e.err = fmt.Errorf("%s: the image of %s is for %s, but the nodes are %s", e.users[0], s.promotion.name,
				strings.Join(pin.Architectures, ", "), strings.Join(platforms, ", "))
		case !imagename.IsLocal(pin.Reference):
			e.refresh = false
			s.inspect(ctx, e, pin)
		case s.isOwn(origin) && !s.lost(ctx, pinned{Image: compose.Image{Reference: origin}}):
			e.pinned = pinned{Image: pin.Image}
			e.pinned.Reference = origin
		default:
			e.pinned, e.err = s.copyPromoted(ctx, pin, s.last.Images[key])
			e.pinned.Origin = origin
		}
		err = errors.Join(err, e.err)
	}
	return err
}

// promoteBuild returns the other copy's build of a service. It never builds.
func (s *imageSet) promoteBuild(ctx context.Context, service types.ServiceConfig, platforms []string) (pinned, error) {
	pin := s.promotion.pins[buildKey(service.Name)]
	if pin.Reference == "" {
		return pin, fmt.Errorf("%s has no build of this service: deploy the service there first", s.promotion.name)
	}
	for _, architecture := range architectures(platforms) {
		if !slices.Contains(pin.Architectures, architecture) {
			return pin, fmt.Errorf("the image of %s is for %s, but the nodes are %s", s.promotion.name, strings.Join(pin.Architectures, ", "),
				strings.Join(platforms, ", "))
		}
	}
	return s.copyPromoted(ctx, pin, s.last.Images[buildKey(service.Name)])
}

// copyPromoted returns a pin with the same digest in this namespace, so that the image outlasts the other copy's namespace.
func (s *imageSet) copyPromoted(ctx context.Context, pin, last pinned) (pinned, error) {
	name, err := imagename.Parse(pin.Reference)
	if err != nil {
		return pin, err
	}
	from := pin.Reference
	pin.Reference = imagename.Name{Namespace: s.target.namespace, App: name.App, Digest: name.Digest}.String()
	if pin.Reference == last.Reference && !s.lost(ctx, last) {
		return pin, nil
	}
	source, err := s.promotion.registry.Copy(ctx, from, nil)
	if err != nil {
		return pin, fmt.Errorf("read %s: %w", from, err)
	}
	pin.Reference = s.schedule(source, name.App)
	return pin, nil
}
