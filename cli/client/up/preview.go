package up

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"reflect"
	"slices"
	"time"

	"github.com/alecthomas/kong"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/client-go/kubernetes"

	"shoal/cli/client/compose"
	"shoal/cli/client/compose/load"
	"shoal/cli/client/connect"
	"shoal/cli/client/releases"
	"shoal/cli/client/stdio"
	"shoal/internal/moment"
	"shoal/internal/rules/preview"
	"shoal/internal/sleep"
	"shoal/internal/warning"
	"shoal/peer/wire/releaseapi"
)

// PreviewFlag is --preview. It sets the command's flag --stage, so a command that handles stages cannot overlook a preview and act on production.
type PreviewFlag struct{ Stage load.Stage }

// ErrStageAndPreview refuses both flags together.
var ErrStageAndPreview = errors.New("--stage and --preview select different copies of the project: leave one out")

var errNamespaceOfPreview = fmt.Errorf("a preview has a namespace of its own: leave out -n, or name the project with -p; %w", ErrAmbiguous)

// Set implements pflag.Value.
func (f *PreviewFlag) Set(name string) (err error) {
	f.Stage, err = load.PreviewOf(name)
	return err
}

// UnmarshalText implements encoding.TextUnmarshaler, for kong.
func (f *PreviewFlag) UnmarshalText(text []byte) error { return f.Set(string(text)) }

// String implements pflag.Value.
func (f *PreviewFlag) String() string { return f.Stage.PreviewName() }

// Type implements pflag.Value.
func (*PreviewFlag) Type() string { return "string" }

// AfterApply is a hook of kong.
func (f *PreviewFlag) AfterApply(command *kong.Context) error {
	for _, flag := range command.Flags() {
		if stage, is := flag.Target.Interface().(load.Stage); is && flag.Name == "stage" && (stage == "" || stage == f.Stage) {
			flag.Target.Set(reflect.ValueOf(f.Stage))
			return nil
		}
	}
	return ErrStageAndPreview
}

// previews is the client for a project's previews, and the preview that a command selects.
type previews struct {
	*releases.Client
	cluster                 *connect.Cluster
	id                      load.Identity
	name, parent, namespace string
}

// previewsOf takes the namespace that the user has chosen, or "".
func previewsOf(cluster *connect.Cluster, id load.Identity, named string) (*previews, error) {
	if named != "" {
		return nil, errNamespaceOfPreview
	}
	p := &previews{cluster: cluster, id: id, name: id.Stage.PreviewName(), parent: compose.Name(id.Base), namespace: id.Name}
	var err error
	p.Client, err = releases.New(cluster.Config, p.parent)
	return p, err
}

func (p *Project) connectToPreviews(source *connect.Source, id load.Identity) (*previews, error) {
	cluster, err := p.Connect(source)
	if err != nil {
		return nil, err
	}
	return previewsOf(cluster, id, p.Namespace)
}

// describe takes a response of the cluster.
func (p *previews) describe(found *releaseapi.Preview) string {
	return stdio.Plain(fmt.Sprintf("preview %s of project %s in cluster %s (%s)", p.name, p.parent, cmp.Or(found.Cluster, p.cluster.Context),
		p.cluster.Host))
}

func (p *previews) explain(err error) error {
	if apierrors.IsForbidden(err) {
		return fmt.Errorf("%w\nan administrator grants that with `peer access add NAME -n %s --role preview`", err, p.parent)
	}
	return err
}

func (p *previews) conversion(found *releaseapi.Preview) *compose.Preview {
	return &compose.Preview{Name: p.name, Namespace: p.namespace, Domain: found.Domain, Wildcard: found.Wildcard, ACME: found.ACME}
}

// locatePreview asks the parent, because a namespace that does not exist is forbidden to all but administrators.
func locatePreview(ctx context.Context, cluster *connect.Cluster, id load.Identity, named string) (Location, error) {
	p, err := previewsOf(cluster, id, named)
	if err != nil {
		return Location{}, err
	}
	found, err := p.Preview(ctx, p.namespace)
	switch {
	case apierrors.IsNotFound(err), err == nil && found.Phase == releaseapi.PreviewAbsent:
		return Location{}, fmt.Errorf("project %s has no preview %s: it may have expired. `peer previews` lists them", p.parent, p.name)
	case err != nil:
		return Location{}, p.explain(err)
	}
	l := Location{Namespace: p.namespace, Cluster: cmp.Or(found.Cluster, cluster.Context), preview: p.conversion(found)}
	return l, checkClusterName(id, cluster, found.Cluster)
}

// checkPreviewFlags returns the time to live. It is 0 for the cluster's default.
func (c *Command) checkPreviewFlags() (time.Duration, error) {
	switch isPreview := c.Stage.PreviewName() != ""; {
	case isPreview && c.CopyData == copyAll:
		return 0, errors.New("--copy-data=all: a preview starts empty; fill its volumes from a one-shot service")
	case c.TTL == nil:
		return 0, nil
	case !isPreview:
		return 0, errors.New("--ttl applies only to a preview: name one with --preview; nothing was changed")
	}
	ttl, err := moment.Duration(*c.TTL)
	if err == nil {
		err = preview.CheckTTL(ttl)
	}
	if err != nil {
		return 0, fmt.Errorf("--ttl %s: %w", *c.TTL, err)
	}
	return ttl, nil
}

// openPreview creates or renews the preview, if the command has one. It reports false if nothing else can be planned: in the dry run of a new one.
func (c *Command) openPreview(ctx context.Context, source *connect.Source, std stdio.Streams, options load.Options, d *deployment) (bool, error) {
	ttl, err := c.checkPreviewFlags()
	if err != nil || c.Stage.PreviewName() == "" || c.Output == outputYAML || c.Docker.oneOff {
		return err == nil, err
	}
	id, err := load.Identify(options)
	if err != nil {
		return false, err
	}
	p, err := c.connectToPreviews(source, id)
	if err != nil {
		return false, err
	}
	request := releaseapi.PreviewRequest{Name: p.name, TTLSeconds: int32(ttl.Seconds())}
	planned, err := p.OpenPreview(ctx, request, true)
	if err == nil {
		err = checkClusterName(id, p.cluster, planned.Cluster)
	}
	if err != nil {
		return false, p.explain(err)
	}
	verb := "Renewed"
	if planned.Phase != releaseapi.PreviewActive {
		verb = "Created"
		if err := c.planPreview(ctx, std, options, p, planned, d); err != nil || c.DryRun {
			return false, err
		}
		if err := c.Confirm(ctx, std, "Create the preview?"); err != nil {
			return false, err
		}
	} else if c.DryRun {
		return true, nil
	}
	err = p.await(ctx, std.Out, c.Timeout, func(ctx context.Context) (bool, error) {
		opened, err := p.OpenPreview(ctx, request, false)
		if apierrors.IsConflict(err) {
			return false, nil
		} else if err == nil {
			d.expires = opened.Expires
		}
		return true, err
	})
	if err == nil && planned.Phase != releaseapi.PreviewActive {
		d.newPreview = p
	}
	if err == nil {
		fmt.Fprintf(std.Out, "%s preview %s; it expires at %s.\n", verb, p.name, d.expires.Local().Format(time.RFC3339))
	}
	return err == nil, err
}

// planPreview converts the project before its preview exists, so that a refused project leaves nothing behind.
func (c *Command) planPreview(ctx context.Context, std stdio.Streams, options load.Options, p *previews, planned *releaseapi.OpenedPreview,
	d *deployment) error {
	options.Stored = planned.Variables
	options.Preview = p.conversion(&planned.Preview)
	project, variables, warnings, err := load.WithVariables(ctx, options)
	var result *compose.Result
	if err == nil {
		d.variables = variables
		result, err = c.convertNewPreview(ctx, options, p, project)
	}
	if err != nil || c.DryRun { // otherwise the deployment prints them
		for _, text := range warnings {
			warning.Relayed.Printf(std.Err, "%s", stdio.Plain(text))
		}
	}
	if err != nil {
		return err
	}
	fmt.Fprintf(std.Out, "Plan: create %s, in namespace %s.\n", p.describe(&planned.Preview), p.namespace)
	if !c.DryRun {
		return nil
	}
	err = d.adopt(result)
	printFindings(std.Out, d.findings)
	fmt.Fprintln(std.Out, "The preview does not exist yet, so nothing was built, and the cluster has not checked the objects.")
	return err
}

func (c *Command) convertNewPreview(ctx context.Context, options load.Options, p *previews, project *compose.Project) (*compose.Result, error) {
	api, err := kubernetes.NewForConfig(p.cluster.Config)
	if err != nil {
		return nil, err
	}
	in := compose.Input{Project: project, Allowed: c.Allow}
	// The deployment repeats the warnings.
	if in.Parent, err = c.readParent(ctx, io.Discard, &target{api: api, id: p.id, missing: true}, options, project); err != nil {
		return nil, err
	}
	result := compose.Convert(in)
	return result, result.Err()
}

// abandon deletes a preview that this command has created and then failed to deploy. Empty previews would use up the project's limit. It spares
// a preview with a release, whose logs explain the failure, and one that another command has renewed.
func (p *previews) abandon(ctx context.Context, out io.Writer, expires time.Time) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), checkTimeout)
	defer cancel()
	all, err := p.Previews(ctx)
	if err == nil {
		i := slices.IndexFunc(all, func(found releaseapi.Preview) bool { return found.Name == p.name })
		if i < 0 || all[i].Release != nil || !all[i].Expires.Equal(expires) {
			return
		}
		err = p.DeletePreview(ctx, p.namespace)
	}
	if err != nil {
		warning.Cost.Printf(out, "%s", stdio.Plain(fmt.Sprintf("preview %s may stay until it expires: %v", p.name, err)))
		return
	}
	fmt.Fprintf(out, "Deleting preview %s again, because nothing was deployed to it.\n", p.name)
}

// await repeats a step while the preview is being deleted.
func (p *previews) await(ctx context.Context, out io.Writer, timeout time.Duration, step func(context.Context) (done bool, err error)) error {
	var failure error
	report := func(string) { fmt.Fprintf(out, "Waiting until namespace %s is deleted.\n", p.namespace) }
	err := sleep.Until(ctx, sleep.Poll{Every: p.Interval, Timeout: timeout, Report: report}, func() (string, error) {
		done, err := step(ctx)
		failure = err
		return sleep.Unless(done, "the namespace exists"), err
	})
	if err != nil && failure == nil {
		return fmt.Errorf("the cluster is still deleting preview %s, and continues; `peer status` names what it waits for", p.name)
	}
	return err
}

// removePreview deletes a preview with all its data. A pipeline may repeat it, or run it after the expiry.
func (c *DownCommand) removePreview(ctx context.Context, source *connect.Source, std stdio.Streams) error {
	if c.Namespace != "" {
		return errNamespaceOfPreview
	}
	id, _, err := c.identify(ctx, source)
	if err != nil {
		return err
	}
	p, err := c.connectToPreviews(source, id)
	if err != nil {
		return err
	}
	found, err := p.Preview(ctx, p.namespace)
	if apierrors.IsNotFound(err) {
		fmt.Fprintf(std.Out, "There is no %s.\n", p.describe(&releaseapi.Preview{}))
		return nil
	} else if err == nil {
		err = checkClusterName(id, p.cluster, found.Cluster)
	}
	if err != nil {
		return p.explain(err)
	}
	fmt.Fprintf(std.Out, "Plan: delete %s, with namespace %s and all its volumes.\n", p.describe(found), p.namespace)
	if c.DryRun {
		return nil
	}
	if err := c.Confirm(ctx, std, "Delete the preview and its data for good?"); err != nil {
		return err
	}
	if err := p.DeletePreview(ctx, p.namespace); err != nil && !apierrors.IsNotFound(err) {
		return p.explain(err)
	}
	err = p.await(ctx, std.Out, releaseapi.DefaultTimeout, func(ctx context.Context) (bool, error) {
		found, err := p.Preview(ctx, p.namespace)
		if apierrors.IsNotFound(err) {
			return true, nil
		}
		return err == nil && found.Phase != releaseapi.PreviewTerminating, err // another pipeline may have created it again
	})
	if err == nil {
		fmt.Fprintf(std.Out, "Deleted preview %s.\n", p.name)
	}
	return err
}
