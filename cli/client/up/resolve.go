package up

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"shoal/cli/client/compose"
	"shoal/cli/client/compose/load"
	"shoal/cli/client/connect"
	"shoal/cli/client/releases"
	"shoal/cli/client/stdio"
	"shoal/internal/warning"
	"shoal/peer/wire/releaseapi"
)

// ErrAmbiguous is part of the error for flags that select two copies of a project.
var ErrAmbiguous = errors.New("nothing was changed")

// Location is where a command acts.
type Location struct {
	Namespace string
	// Cluster names the cluster for a plan: by the setting cluster-name, or else by the kubeconfig's context.
	Cluster string
	preview *compose.Preview
}

// Locate returns the location for a command that also works without a project, such as `peer undo`. Without a namespace or a stage among the
// flags, it is that of the Compose file in the current directory, or else the kubeconfig's. warn may be nil.
func (p *Project) Locate(ctx context.Context, cluster *connect.Cluster, warn func(string)) (Location, error) {
	if p.Stage == "" && (p.Namespace != "" || !load.HasFile(".")) {
		return Location{Namespace: cmp.Or(p.Namespace, cluster.Namespace)}, nil
	}
	id, err := load.Identify(load.Options{Stage: p.Stage, Environ: os.Environ()})
	if err != nil {
		return Location{}, fmt.Errorf("%w\nname only the namespace, with -n, to do without the Compose file", err)
	}
	return p.locate(ctx, cluster, id, p.Namespace, warn)
}

// Describe returns l.Cluster, which Locate leaves empty if there is no project.
func (l Location) Describe(ctx context.Context, cluster *connect.Cluster) string {
	if l.Cluster != "" {
		return l.Cluster
	}
	name, _ := clusterName(ctx, cluster, l.Namespace, l.Namespace) // the context names the cluster too
	return cmp.Or(name, cluster.Context)
}

// locate chooses the namespace for every command. named is the namespace that the user has chosen, or "".
func (p *Project) locate(ctx context.Context, cluster *connect.Cluster, id load.Identity, named string, warn func(string)) (Location, error) {
	if id.Stage.PreviewName() != "" {
		return locatePreview(ctx, cluster, id, named)
	}
	release := compose.Name(id.Name)
	l := Location{Namespace: cmp.Or(named, release)}
	name, err := clusterName(ctx, cluster, l.Namespace, release)
	l.Cluster = cmp.Or(name, cluster.Context)
	switch {
	case err != nil && (id.Cluster != "" || !errors.As(err, new(*apierrors.StatusError))): // a refused request is reported later, with advice
		return l, err
	case id.Cluster != "" && name != id.Cluster:
		return l, checkClusterName(id, cluster, name)
	case named != "":
		return l, checkStageNamespace(ctx, cluster, id, named)
	case cluster.Namespace == release || cluster.Namespace == metav1.NamespaceDefault:
		return l, nil
	}
	if other, flags := p.findCopy(ctx, cluster, id); other != "" {
		return l, fmt.Errorf("project %s is in namespace %s, but context %s selects namespace %s, which has a copy of it, release %s: "+
			"choose with `-n %[2]s` or `%[6]s`; %[7]w", id.Name, release, cluster.Context, cluster.Namespace, other, flags, ErrAmbiguous)
	}
	if warn != nil && id.Stage == "" {
		warn(warning.Surprise.Textf("project %s uses namespace %s, and not namespace %s of context %s; -n chooses one", id.Name, release,
			cluster.Namespace, cluster.Context))
	}
	return l, nil
}

// checkClusterName compares x-shoal.cluster with the setting cluster-name.
func checkClusterName(id load.Identity, cluster *connect.Cluster, name string) error {
	switch {
	case id.Cluster != "" && name == "":
		return fmt.Errorf("project %s belongs in cluster %s (x-shoal.cluster), but the cluster of context %s has no name: choose another "+
			"--context, or run `peer set cluster-name %[2]s` there; nothing was changed", id.Name, id.Cluster, cluster.Context)
	case id.Cluster != "" && name != id.Cluster:
		return fmt.Errorf("project %s belongs in cluster %s (x-shoal.cluster), but context %s is cluster %s: choose another --context; "+
			"nothing was changed", id.Name, id.Cluster, cluster.Context, stdio.Plain(name))
	}
	return nil
}

func clusterName(ctx context.Context, cluster *connect.Cluster, namespace, release string) (string, error) {
	client, err := releases.New(cluster.Config, namespace)
	if err != nil {
		return "", err
	}
	return client.ClusterName(ctx, release)
}

// checkStageNamespace keeps a stage out of the namespace of the project itself, which scripts often pass on every command.
func checkStageNamespace(ctx context.Context, cluster *connect.Cluster, id load.Identity, namespace string) error {
	if id.Stage == "" {
		return nil
	}
	base := compose.Name(id.Base)
	client, err := releases.New(cluster.Config, namespace)
	if err != nil {
		return err
	}
	if _, err := client.Get(ctx, base, 0); err == nil || namespace == base {
		return fmt.Errorf("--stage %s selects a copy of project %s, but -n %s is the namespace of the project itself: leave one out; %w",
			id.Stage, id.Base, namespace, ErrAmbiguous)
	}
	return nil
}

// findCopy returns a release in the context's namespace that is a copy of the project, and the flags that select the copy. What the user
// may not read is no copy that the user could mean.
func (p *Project) findCopy(ctx context.Context, cluster *connect.Cluster, id load.Identity) (name, flags string) {
	client, err := releases.New(cluster.Config, cluster.Namespace)
	if err != nil {
		return "", ""
	}
	revisions, _ := client.List(ctx)
	var names []string
	for _, revision := range revisions {
		names = append(names, revision.Name)
	}
	release := compose.Name(id.Name)
	if slices.Contains(names, release) {
		return release, "-n " + cluster.Namespace
	}
	if p.ProjectName != "" || id.Stage != "" || id.Dir == "" { // the user has told the copies apart
		return "", ""
	}
	for _, name := range slices.Compact(names) {
		if stage, is := strings.CutPrefix(name, release+"-"); is && id.HasStage(load.Stage(stage)) {
			return name, "--stage " + stage
		}
		// With -f, one directory may have several projects.
		if other, err := client.Get(ctx, name, 0); err == nil && len(p.File) == 0 && isSameOrigin(other.Origin, originOf(ctx, id.Dir)) {
			return name, "-p " + name + " -n " + cluster.Namespace
		}
	}
	return "", ""
}

func isSameOrigin(deployed *releaseapi.Origin, own releaseapi.Origin) bool {
	if deployed == nil {
		return false
	}
	if len(deployed.Repositories) == 0 || len(own.Repositories) == 0 {
		return deployed.Directory == own.Directory
	}
	return deployed.Path == own.Path && slices.ContainsFunc(deployed.Repositories, func(a string) bool {
		return slices.ContainsFunc(own.Repositories, func(b string) bool { return ownerAndName(a) == ownerAndName(b) })
	})
}

// resolve connects to the release that Compose files select, and adds its stored variables to the options. The files are loaded afterwards,
// because they may need those variables.
func (p *Project) resolve(ctx context.Context, source *connect.Source, options *load.Options) (*target, error) {
	if err := p.adoptStage(ctx, source); err != nil {
		return nil, err
	}
	options.Stage = p.Stage
	id, err := load.Identify(*options)
	if err != nil {
		return nil, err
	}
	return p.connectWithVariables(ctx, source, id, options)
}

func (p *Project) connectWithVariables(ctx context.Context, source *connect.Source, id load.Identity, options *load.Options) (*target, error) {
	t, err := p.connectTo(ctx, source, id, "")
	if err == nil {
		t.stored, err = t.readVariables(ctx)
	}
	if err != nil {
		// A mistake in the files is worth knowing without a cluster too.
		if _, warnings, mistake := load.Project(ctx, *options); mistake != nil && !load.LacksVariables(mistake, warnings) {
			err = errors.Join(mistake, err)
		}
		return nil, err
	}
	options.Stored = t.stored
	options.Preview = t.preview
	return t, nil
}

// identify is for the commands that need no files with -p, nor with -n if the namespace has one release. options is nil without files.
func (p *Project) identify(ctx context.Context, source *connect.Source) (id load.Identity, options *load.Options, err error) {
	if err := p.adoptStage(ctx, source); err != nil {
		return id, nil, err
	}
	if p.ProjectName != "" && len(p.File) == 0 {
		return load.Named(p.ProjectName, p.Stage), nil, nil
	}
	files, err := p.LoadOptions()
	if err != nil {
		return id, nil, err
	}
	switch id, err = load.Identify(files); {
	case errors.Is(err, load.ErrNoFile):
		name, err := p.nameWithoutFiles(ctx, source)
		return load.Named(name, p.Stage), nil, err
	case err != nil:
		return id, nil, fmt.Errorf("%w\n%w", err, ErrUnnamed)
	}
	return id, &files, nil
}
