package up

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"

	"shoal/cli/client/compose"
	"shoal/cli/client/compose/load"
	"shoal/cli/client/releases"
	"shoal/cli/client/stdio"
	"shoal/internal/warning"
	"shoal/peer/wire/releaseapi"
)

// WithEdits is for `restart` and `start`, after which Docker shows the present content of mounted files. It commits a release with the edited
// files of some services, which replaces their pods or starts them. It then calls handle with those services, to deal with the others, and waits
// for the release. Services have the names of their objects.
func (a *App) WithEdits(ctx context.Context, std stdio.Streams, services []string, handle func(edited []string) error) error {
	std.Out = std.Err
	a.noteKeptVariables(ctx, std.Err, services)
	c := &Command{Project: *a.flags, CopyImages: copyNone, NoBuild: true, Timeout: releaseapi.DefaultTimeout}
	c.Yes = true
	d := &deployment{target: a.target}
	defer func() { _ = d.images.close() }() // only temporary files
	edited, err := c.prepareEdits(ctx, std, a.Files, services, d)
	if errors.Is(err, errCopies) {
		return err
	}
	if err != nil {
		return d.withoutEdits(ctx, std, err, handle)
	}
	if len(edited) == 0 {
		return handle(nil)
	}
	if err := d.addSources(ctx); err != nil {
		return err
	}
	d.recordCommit(ctx, std, a.Files.WorkingDir)
	if err := d.recordImages(ctx); err != nil {
		return err
	}
	request := releaseapi.Request{Manifests: d.manifests, Untouched: d.scope.untouched}
	plan, err := d.releases.Plan(ctx, d.release, request)
	if err == nil {
		err = d.checkScope(ctx)
	}
	if err == nil {
		err = d.checkOneOffs(ctx)
	}
	if err != nil {
		return err
	}
	fmt.Fprintf(std.Out, "Mounted files have changed. Plan for %s:\n", d.target)
	releases.PrintPlan(std.Out, plan)
	printFindings(std.Out, d.findings)
	if c.DryRun {
		return handle(edited)
	}
	release, err := c.commit(ctx, std, d, request, plan)
	if err == nil {
		err = handle(edited)
	}
	if err == nil {
		d.releases.Redact = d.variables.Redact
		_, err = d.releases.Wait(ctx, release, releases.PrintProgress(std.Out))
	}
	if err == nil {
		d.reportServices(ctx, std.Out)
	}
	return withHint(err, true)
}

// withoutEdits handles the services although their edits cannot be delivered, because a restart may be urgent. That is a failure only in the
// directory that deployed them: Docker too restarts a container with the files of the directory that created it.
func (t *target) withoutEdits(ctx context.Context, std stdio.Streams, cause error, handle func(edited []string) error) error {
	const text = "edits of mounted files are not delivered"
	deployed, err := t.releases.Get(ctx, t.release, 0)
	if err == nil && deployed.Origin != nil && checkoutOf(deployed.Origin) == checkoutOf(t.releases.Origin) {
		return errors.Join(handle(nil), fmt.Errorf(text+", so the services have their deployed files: %w", cause))
	}
	warning.Surprise.Printf(std.Err, text+": %s", stdio.Plain(cause.Error()))
	return handle(nil)
}

// mountsLocalFiles reports whether one of the services may mount a path of this machine.
func mountsLocalFiles(files *compose.Project, services []string) bool {
	for name, service := range files.AllServices() {
		binds := slices.ContainsFunc(service.Volumes, func(v types.ServiceVolumeConfig) bool { return v.Type == types.VolumeTypeBind })
		if (binds || len(service.Secrets)+len(service.Configs) > 0) && slices.Contains(services, compose.ServiceName(name)) {
			return true
		}
	}
	return false
}

// The copies that 0.7 has deployed take no edits, and a restart would delete what the pods wrote.
var errCopies = errors.New("each pod has its own copy of a writable path, so nothing was changed: `peer up` says how to save those")

// prepareEdits fills d with the deployed objects, in which the services have this machine's files. It returns the services that change.
func (c *Command) prepareEdits(ctx context.Context, std stdio.Streams, files *compose.Project, services []string,
	d *deployment) (edited []string, err error) {
	if files == nil || !mountsLocalFiles(files, services) {
		return nil, nil
	}
	in, err := c.convertFiles(ctx, std, files, d)
	if err != nil {
		return nil, err
	}
	result := compose.Convert(in)
	d.images.noteSecrets(result)
	for _, finding := range result.Findings {
		if name, isMount := strings.CutSuffix(strings.TrimPrefix(finding.Key, "services."), ".volumes"); isMount &&
			finding.Severity == compose.Refusal && slices.Contains(services, compose.ServiceName(name)) {
			return nil, errors.New(finding.Message)
		}
	}
	d.mirrored = result.Mirrored
	if i := slices.IndexFunc(services, func(name string) bool { return slices.Contains(result.Copies, name) }); i >= 0 {
		return nil, fmt.Errorf("%s: %w", services[i], errCopies)
	}
	var converted []compose.Part
	for _, object := range result.Objects {
		data, err := object.Manifest()
		if err != nil {
			return nil, err
		}
		part, err := compose.ReadPart(releaseapi.Manifest{Source: object.Source, Object: data})
		if err != nil {
			return nil, err
		}
		converted = append(converted, part)
	}
	maps.DeleteFunc(result.LocalTargets, func(service string, _ []string) bool { return !slices.Contains(services, service) })
	current, err := d.withoutSpentJobs(ctx, d.scope.current)
	if err != nil {
		return nil, err
	}
	parts, edited, err := compose.WithEdits(current, converted, result.LocalTargets)
	if err != nil || len(edited) == 0 {
		return nil, err
	}
	if deployed, err := d.releases.Get(ctx, d.release, 0); err != nil {
		return nil, err
	} else if deployed.Origin != nil && checkoutOf(deployed.Origin) != checkoutOf(d.releases.Origin) {
		return nil, fmt.Errorf("they differ from those that were deployed from %s; `peer up` delivers this directory's", deployed.Origin.Directory)
	}
	if err := d.adoptEdits(parts, edited); err != nil {
		return nil, err
	}
	return edited, d.planDeliveries(ctx, std, in.Cluster)
}

// convertFiles returns the input of a conversion that has the deployed images, and the present files.
func (c *Command) convertFiles(ctx context.Context, std stdio.Streams, files *compose.Project, d *deployment) (in compose.Input, err error) {
	options, err := c.LoadOptions()
	if err != nil {
		return in, err
	}
	options.Stored = d.stored
	d.scope = &scope{Selection: compose.Selection{Fresh: map[string]bool{}, Kept: map[string]bool{}}}
	if d.scope.head, d.scope.current, err = d.readCurrent(ctx); err != nil {
		return in, err
	}
	for name := range files.AllServices() {
		d.scope.others = append(d.scope.others, name)
		if slices.ContainsFunc(d.scope.current, func(p compose.Part) bool { return p.Pod != nil && p.Service == compose.ServiceName(name) }) {
			options.Enable = append(options.Enable, name)
		} else {
			options.Skip = append(options.Skip, name)
		}
	}
	if in.Project, _, err = load.Project(ctx, options); err != nil {
		return in, err
	}
	if d.images, err = newImageSet(c, d.target, in.Project, std); err != nil {
		return in, err
	}
	d.images.scope = d.scope
	if in.Cluster, err = d.survey(ctx, in.Project, d.images.readCluster); err != nil {
		return in, err
	}
	in.Salt = []byte(d.images.next.Salt)
	d.images.keepOwner()
	if in.Images, err = d.images.resolve(ctx); err == nil {
		in.Uploads, err = d.images.pack(ctx, compose.Convert(in).Uploads)
	}
	return in, err
}

// adoptEdits makes the parts the release's manifests, with a state that has the new uploads.
func (d *deployment) adoptEdits(parts []compose.Part, edited []string) error {
	secrets, err := d.images.next.secrets(d.release)
	if err == nil {
		err = d.adopt(&compose.Result{Objects: secrets})
	}
	for _, part := range parts {
		switch {
		case slices.ContainsFunc(secrets, func(o compose.Object) bool { return isNamed(o, part.Ref) }):
			continue
		case part.Pod != nil && slices.Contains(edited, part.Service):
			d.scope.Fresh[part.Service] = true
		case part.Service != "":
			d.scope.untouched = append(d.scope.untouched, part.Ref)
		}
		d.manifests = append(d.manifests, part.Manifest)
	}
	return err
}

func isNamed(o compose.Object, ref releaseapi.Ref) bool {
	named, _ := o.Object.(interface{ GetName() string })
	return o.GetObjectKind().GroupVersionKind().Kind == ref.Kind && named.GetName() == ref.Name
}
