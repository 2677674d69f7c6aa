package up

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/consts"
	"k8s.io/client-go/kubernetes"

	"shoal/cli/client/compose"
	"shoal/cli/client/compose/load"
	"shoal/cli/client/connect"
	"shoal/cli/client/releases"
	"shoal/cli/client/stdio"
	"shoal/internal/warning"
	"shoal/peer/wire/releaseapi"
)

// ErrUnnamed is part of Open's error if not even the project's name can be read from its files.
var ErrUnnamed = errors.New("name the project with -p to do without its files")

// App is a Compose project in a cluster, for the commands that work on its services.
type App struct {
	Cluster            *connect.Cluster
	API                kubernetes.Interface
	Release, Namespace string
	// Files has all services of the Compose files. It is nil if the command has no files, or cannot read them.
	Files *compose.Project
	// Unreadable says why the files cannot be read.
	Unreadable error
	// Images, by service, and Created are set by PrepareOneOff. Created are the objects that it has deployed.
	Images  map[string]compose.Image
	Created []releaseapi.Ref

	target *target
	flags  *Project
}

// NewWatcher returns a source of diagnoses for one wait.
func (a *App) NewWatcher() *releases.Watcher { return a.target.releases.NewWatcher() }

// LoadOptions returns how to load the Compose files that the flags select.
func (p *Project) LoadOptions() (load.Options, error) {
	options, err := p.composeOptions()
	if options == nil {
		return load.Options{}, cmp.Or(err, errors.New("-f must name Compose files; for manifests, use `peer up -f` and kubectl's commands"))
	}
	return *options, nil
}

// Open finds the project. It needs no files with -p, nor with -n if the namespace has one release.
func (p *Project) Open(ctx context.Context, source *connect.Source) (*App, error) {
	id, options, err := p.identify(ctx, source)
	if err != nil {
		return nil, err
	}
	app := &App{flags: p}
	var t *target
	if options == nil {
		t, err = p.connectTo(ctx, source, id, "")
	} else {
		options.Profiles = []string{"*"}
		options.ModelOnly = true
		if t, err = p.connectWithVariables(ctx, source, id, options); err == nil {
			err = app.readFiles(ctx, *options)
		}
	}
	if err != nil {
		return nil, err
	}
	app.attach(t)
	return app, nil
}

// OpenFiles is Open for a command that deploys, and so needs the files also with -p.
func (c *Command) OpenFiles(ctx context.Context, source *connect.Source) (*App, error) {
	options, err := c.LoadOptions()
	if err != nil {
		return nil, err
	}
	options.Profiles = c.Profile
	options.Enable = c.Services
	options.ModelOnly = true
	t, err := c.resolve(ctx, source, &options)
	if err != nil {
		return nil, err
	}
	app := &App{flags: &c.Project}
	if app.Files, _, err = load.Project(ctx, options); err != nil {
		return nil, err
	}
	app.attach(t)
	return app, nil
}

func (a *App) attach(t *target) {
	a.target = t
	a.Cluster = t.cluster
	a.API = t.api
	a.Release = t.release
	a.Namespace = t.namespace
}

// readFiles tolerates variables that are not set: a user who may only view the project has none.
func (a *App) readFiles(ctx context.Context, options load.Options) error {
	a.Files, _, a.Unreadable = load.Project(ctx, options)
	if a.Unreadable == nil {
		return nil
	}
	if err := load.Check(ctx, options); err != nil {
		return fmt.Errorf("%w\n%w", err, ErrUnnamed)
	}
	return nil
}

// nameWithoutFiles returns the name of the project without its stage.
func (p *Project) nameWithoutFiles(ctx context.Context, source *connect.Source) (string, error) {
	if name := os.Getenv(consts.ComposeProjectName); name != "" {
		return name, nil
	}
	if p.Namespace == "" {
		return "", errors.New("there is no Compose file here or in a parent directory: name the project with -p, or its namespace with -n")
	}
	cluster, err := p.Connect(source)
	if err != nil {
		return "", err
	}
	client, err := releases.New(cluster.Config, p.Namespace)
	if err != nil {
		return "", err
	}
	all, err := client.List(ctx)
	if err != nil {
		return "", err
	}
	var names []string
	for _, release := range all {
		names = append(names, release.Name)
	}
	if names = slices.Compact(names); len(names) != 1 {
		return "", fmt.Errorf("namespace %s has %d releases: name the project with -p", p.Namespace, len(names))
	}
	if base, is := strings.CutSuffix(names[0], "-"+string(p.Stage)); is && p.Stage != "" {
		return base, nil
	}
	return names[0], nil
}

// CheckOrigin asks for consent if the release is evidently another project's.
func (a *App) CheckOrigin(ctx context.Context, std stdio.Streams) error {
	if a.target.id.Dir == "" {
		return nil
	}
	std.Out = std.Err
	if a.Unreadable != nil {
		warning.Incomplete.Printf(std.Err, "profiles and dependencies do not apply, because the files cannot be read: %s",
			stdio.Plain(a.Unreadable.Error()))
	}
	return a.flags.checkOrigin(ctx, std, a.target, cmp.Or(a.Files, namedProject(a.target.id)))
}

// Deployed returns the objects of the revision that is applied, or none.
func (a *App) Deployed(ctx context.Context) ([]compose.Part, error) {
	_, parts, err := a.target.readCurrent(ctx)
	return parts, err
}

// Anchor is the Secret that exists as long as the release does.
func (a *App) Anchor() string { return stateName(a.Release) }

// String names the release, its namespace and its cluster.
func (a *App) String() string { return a.target.String() }

// PrepareOneOff returns the objects from which `peer compose run` creates a pod of a service: those of the Compose files, or else the deployed
// ones. It pushes the service's image, and deploys the dependencies and claims that do not exist yet. It changes no deployed service.
func (c *Command) PrepareOneOff(ctx context.Context, source *connect.Source, std stdio.Streams, service string) (*App, []compose.Part, error) {
	if _, err := c.LoadOptions(); err != nil {
		return nil, nil, err
	}
	std.Out = std.Err
	c.Services = []string{service}
	c.Docker.oneOff = true
	d, err := c.execute(ctx, source, std)
	if errors.Is(err, load.ErrNoFile) {
		app, err := c.Open(ctx, source)
		if err != nil {
			return nil, nil, err
		}
		parts, err := app.Deployed(ctx)
		return app, parts, err
	} else if err != nil {
		return nil, nil, err
	}
	app := &App{Files: d.images.project, Images: d.images.images, flags: &c.Project}
	for _, change := range cmp.Or(d.plan, &releaseapi.Result{}).Changes {
		if change.Action == releaseapi.Create || change.Action == releaseapi.Replace {
			app.Created = append(app.Created, change.Ref)
		}
	}
	app.attach(d.target)
	return app, d.scope.all, nil
}
