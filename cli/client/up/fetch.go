package up

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"
	dockerref "github.com/distribution/reference"

	"shoal/cli/client/compose"
	"shoal/cli/client/compose/load"
	"shoal/cli/client/connect"
	"shoal/cli/client/stdio"
	"shoal/internal/warning"
)

// PullOptions are the flags of `peer compose pull`.
type PullOptions struct {
	// OnlyMissing leaves the tags that are pinned.
	OnlyMissing                     bool
	IgnoreBuildable, IgnoreFailures bool
}

// BuildOptions are the flags of `peer compose build`.
type BuildOptions struct {
	NoCache bool
	// Args are NAME=VALUE, or a NAME from the environment.
	Args []string
}

// PullImages moves the pins of services to what their tags name now. It changes no service. A failure leaves only that image's pin as it is.
func (c *Command) PullImages(ctx context.Context, source *connect.Source, std stdio.Streams, options PullOptions) error {
	c.Pull = true
	var failures error
	err := c.chooseImages(ctx, source, std, func(s *imageSet) error {
		if failures = s.pull(ctx, options); failures != nil && options.IgnoreFailures {
			warning.Failed.Printf(std.Err, "%v", failures)
			failures = nil
		}
		return nil
	})
	if failed, is := errors.AsType[copyError](err); is {
		warning.Unavailable.Printf(std.Err, "%s", stdio.Plain(failed.Error()+"; continuing as with --copy-images=none"))
		c.CopyImages = copyNone
		return c.PullImages(ctx, source, std, options)
	}
	return errors.Join(err, failures)
}

// BuildImages builds the images of services, and pushes them to the cluster's registry. It changes no service.
func (c *Command) BuildImages(ctx context.Context, source *connect.Source, std stdio.Streams, options BuildOptions) error {
	c.Build = true
	return c.chooseImages(ctx, source, std, func(s *imageSet) error { return s.buildChosen(ctx, options) })
}

// chooseImages saves the pins that choose resolves.
func (c *Command) chooseImages(ctx context.Context, source *connect.Source, std stdio.Streams, choose func(*imageSet) error) (err error) {
	options, err := c.LoadOptions()
	if err != nil {
		return err
	}
	options.Profiles = c.Profile
	options.Enable = c.Services
	options.ModelOnly = true
	t, err := c.resolve(ctx, source, &options)
	if err != nil {
		return err
	}
	project, warnings, err := load.Project(ctx, options)
	for _, text := range warnings {
		warning.Relayed.Printf(std.Err, "%s", stdio.Plain(text))
	}
	if err != nil {
		return err
	}
	wanted, err := c.wantedServices(project)
	if err != nil {
		return err
	}
	if err := c.checkOrigin(ctx, std, t, project); err != nil {
		return err
	}
	s, err := newImageSet(c, t, project, std)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, s.close()) }()
	unwanted := slices.DeleteFunc(project.ServiceNames(), func(name string) bool { return wanted[name] })
	s.scope = &scope{others: append(unwanted, compose.ReplacedProxies(project.Project)...)}
	if err := s.readCluster(ctx); err != nil {
		return err
	}
	if err := choose(s); err != nil {
		return err
	}
	return s.saveChosen(ctx)
}

func (s *imageSet) saveChosen(ctx context.Context) error {
	printFindings(s.std.Out, slices.DeleteFunc(s.findings, func(f compose.Finding) bool { return f.Severity == compose.Note }))
	if !s.flags.DryRun && len(s.resolved) > 0 {
		var err error
		if s.target.missing {
			err = s.target.createNamespace(ctx)
		}
		if err == nil {
			err = s.push(ctx, s.std.Out)
		}
		if err == nil {
			err = s.target.writeSparePins(ctx, s.stored, s.spareAfter(s.last.Images, true))
		}
		if err != nil {
			return err
		}
	}
	for _, key := range slices.Sorted(maps.Keys(s.resolved)) {
		_, name, _ := strings.Cut(key, " ")
		outcome := "`peer compose up` deploys it"
		if s.next.Images[key].Reference == s.last.Images[key].Reference {
			outcome = "the release has it"
		}
		fmt.Fprintln(s.std.Out, stdio.Plain(fmt.Sprintf("%s is %s; %s", name, s.next.Images[key].Reference, outcome)))
	}
	return nil
}

// pull returns the errors of the images that cannot be pulled.
func (s *imageSet) pull(ctx context.Context, options PullOptions) error {
	for _, name := range s.services() {
		service := s.project.Services[name]
		policy, _, _ := service.GetPullPolicy() // the schema has checked the value
		switch isPinned := s.pin(imageKey(service.Image, platformOf(service))).Reference != ""; {
		case !s.scope.converts(name):
		case isPinned && (options.OnlyMissing || service.PullPolicy != "" && isIfMissing(policy)) && !isLatest(service.Image):
			s.scope.others = append(s.scope.others, name)
		case service.Build == nil || service.Image == "" || options.IgnoreBuildable:
		case policy != types.PullPolicyNever && policy != types.PullPolicyBuild && s.isPublished(ctx, service):
			service.Build = nil
			s.project.Services[name] = service
		}
	}
	externals := s.externals()
	err := s.inspectAll(ctx, externals)
	for _, key := range slices.Sorted(maps.Keys(externals)) {
		if e := externals[key]; e.err == nil {
			s.adopt(key, e)
		}
	}
	return err
}

func isIfMissing(policy string) bool {
	return policy == types.PullPolicyMissing || policy == types.PullPolicyIfNotPresent
}

func isLatest(image string) bool {
	named, err := dockerref.ParseDockerRef(image)
	tagged, isTagged := named.(dockerref.Tagged)
	return err == nil && isTagged && tagged.Tag() == "latest"
}

func (s *imageSet) buildChosen(ctx context.Context, options BuildOptions) error {
	args := types.NewMappingWithEquals(options.Args).Resolve(s.project.Environment.Resolve).RemoveEmpty()
	for _, service := range s.project.AllServices() {
		if build := service.Build; build != nil && len(args) > 0 {
			build.Args = types.MappingWithEquals{}.OverrideBy(build.Args).OverrideBy(args)
		}
		if service.Build != nil && options.NoCache {
			service.Build.NoCache = true
		}
	}
	if err := s.buildAll(ctx, map[string]compose.Image{}); err != nil {
		return err
	}
	if len(s.resolved) == 0 {
		warning.Ignored.Printf(s.std.Err, "there is no service to build")
	}
	for key := range s.resolved { // of a service with both `image` and `build`, the last command decides
		service := s.project.Services[strings.TrimPrefix(key, buildKey(""))]
		delete(s.spare, imageKey(service.Image, platformOf(service)))
	}
	return nil
}
