package up

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"shoal/cli/client/compose"
	"shoal/cli/client/compose/load"
	"shoal/cli/client/connect"
	"shoal/cli/client/stdio"
	"shoal/internal/warning"
	"shoal/peer/wire/releaseapi"
)

// prepareCompose converts three times. The first conversion finds the refusals before anything is built. The second knows the images, and so
// the mount points that uploads need. The third knows the uploads.
func (c *Command) prepareCompose(ctx context.Context, source *connect.Source, std stdio.Streams, options load.Options, d *deployment) error {
	project, err := c.loadCompose(ctx, source, std, &options, d)
	if err != nil {
		return err
	}
	in := compose.Input{Project: project, Namespace: c.Namespace, TimeoutSeconds: c.timeoutSeconds()}
	if c.Output == outputYAML {
		warning.Incomplete.Printf(std.Err, "no image was built or inspected, so the digests, volumes, ports and health checks of images are missing")
		return d.adopt(compose.Convert(in))
	}
	if err := c.checkOrigin(ctx, std, d.target, project); err != nil {
		return err
	}
	if len(c.Services) > 0 || c.Docker.KeepOthers {
		if project, err = c.limitScope(ctx, options, project, d); err != nil {
			return err
		}
		in.Project = project
	}
	if err := c.checkNamesake(ctx, std, d); err != nil {
		return err
	}
	if in.Parent, err = c.readParent(ctx, std.Err, d.target, options, project); err != nil {
		return err
	}
	if d.images, err = newImageSet(c, d.target, project, std); err != nil {
		return err
	}
	d.images.scope = d.scope
	if d.images.promotion, err = c.openPromotion(ctx, source, std, options, d); err != nil {
		return err
	}
	if in.Cluster, err = d.survey(ctx, project, d.images.readCluster); err != nil {
		return err
	}
	c.noteCluster(d, &in.Cluster)
	c.acceptRisks(std, &in)
	in.Salt = []byte(d.images.next.Salt)
	d.images.keepOwner()
	findings, err := c.checkBeforeBuilding(ctx, std, d, in)
	if err != nil {
		return err
	}
	if in.Images, err = d.images.resolve(ctx); err != nil {
		return err
	}
	if err := d.recordImages(ctx); err != nil {
		return err
	}
	result := d.scope.convert(in)
	if err := result.Err(); err != nil {
		return err
	}
	if in.Uploads, err = d.images.pack(ctx, result.Uploads); err != nil {
		return err
	}
	if len(result.Migrations) > 0 {
		if err := c.migrate(ctx, std, d.target, result.Migrations); err != nil {
			return err
		}
		d.migrates = true
		if in.Cluster, err = d.survey(ctx, project, func(context.Context) error { return nil }); err != nil {
			return err
		}
		in.MayMigrate = c.DryRun // a class that still differs is refused
	}
	if err := cmp.Or(d.addRoutes(ctx, &in.Cluster, result), d.addForeignVolumes(ctx, &in.Cluster, project)); err != nil {
		return err
	}
	return c.finishCompose(ctx, std, d, in, findings)
}

// finishCompose makes the last conversion, and fills d with its result and the findings of the earlier checks.
func (c *Command) finishCompose(ctx context.Context, std stdio.Streams, d *deployment, in compose.Input, findings []compose.Finding) error {
	result := d.scope.convert(in)
	d.images.noteSecrets(result)
	secrets, err := d.images.next.secrets(d.release)
	if err != nil {
		return err
	}
	result.Objects, result.Findings = append(result.Objects, secrets...), slices.Concat(result.Findings, findings, d.images.findings)
	if err = d.adopt(result); err == nil && d.scope != nil {
		err = d.mergeScope(ctx, in.Cluster.Claims)
	}
	if err != nil {
		return err
	}
	if err := d.planDeliveries(ctx, std, in.Cluster); err != nil {
		return err
	}
	return d.keepFinished(ctx, in.Cluster, c.Docker.Exited)
}

// noteCluster gives the deployment what it needs from the first survey.
func (c *Command) noteCluster(d *deployment, cluster *compose.Cluster) {
	d.deployed, d.storage = len(cluster.Workloads) > 0, new(cluster.Storage)
	for i, w := range cluster.Workloads { // a service that runs again anyway need not keep its pod
		cluster.Workloads[i].Exited = w.Exited && !slices.Contains(c.Docker.Exited, w.Labels[compose.ServiceLabel])
	}
}

// acceptRisks tells the converter which risks the user has accepted, or can be asked about.
func (c *Command) acceptRisks(std stdio.Streams, in *compose.Input) {
	in.Allowed = c.Allow
	in.MayMigrate = c.mayMigrate(std)
	in.MayDisplace = slices.Contains(c.Allow, compose.RiskTakenPort)
	in.MayShareURL = slices.Contains(c.Allow, compose.RiskSameURL)
	in.MayCopyData = c.mayCopyData(std)
}

// loadCompose finds the target first, because the files may need its stored variables. --output yaml stays offline.
func (c *Command) loadCompose(ctx context.Context, source *connect.Source, std stdio.Streams, options *load.Options,
	d *deployment) (project *compose.Project, err error) {
	var t *target
	if c.Output != outputYAML {
		if t, err = c.resolve(ctx, source, options); err != nil {
			return nil, err
		}
	}
	var warnings []string
	project, d.variables, warnings, err = load.WithVariables(ctx, *options)
	for _, text := range warnings {
		warning.Relayed.Printf(std.Err, "%s", stdio.Plain(text))
	}
	switch lacks := err != nil && (load.LacksVariables(err, warnings) || load.LacksEnvFile(err)); {
	case err == nil:
		d.target = t
	case lacks && t != nil && t.variablesHidden:
		err = fmt.Errorf("%w\nyou may not read the stored variables in namespace %s: deploying needs the role edit", err, t.namespace)
	case lacks && t != nil && (len(t.stored) == 0 || load.LacksEnvFile(err)):
		err = fmt.Errorf("%w\nhint: `%s` stores variables in the cluster, for checkouts that lack them", err, c.importCommand())
	case lacks && t == nil:
		err = fmt.Errorf("%w\nhint: --output yaml does not read the variables that are stored in the cluster", err)
	}
	return project, err
}

// checkBeforeBuilding finds the refusals that need no image. It returns the findings about variables.
func (c *Command) checkBeforeBuilding(ctx context.Context, std stdio.Streams, d *deployment, in compose.Input) ([]compose.Finding, error) {
	findings, err := c.checkVariables(ctx, std, d)
	if err != nil {
		return nil, err
	}
	if err := d.addRoutes(ctx, &in.Cluster, d.scope.convert(in)); err != nil {
		return nil, err
	}
	result := d.scope.convert(in)
	if result.Err() != nil {
		printFindings(std.Err, slices.DeleteFunc(d.redacted(result.Findings), func(f compose.Finding) bool { return f.Severity == compose.Note }))
		return nil, result.Err()
	}
	if err := c.checkSecretFiles(ctx, std, d, in.Project, result); err != nil {
		return nil, err
	}
	return findings, c.consentToTakeovers(ctx, std, d, compose.Takeovers(in, result))
}

// redacted returns findings that quote no secret.
func (d *deployment) redacted(findings []compose.Finding) []compose.Finding {
	findings = slices.Clone(findings)
	for i := range findings {
		findings[i].Message = d.variables.Redact(findings[i].Message)
	}
	return findings
}

func (d *deployment) adopt(result *compose.Result) error {
	if err := result.Err(); err != nil {
		return err
	}
	for _, object := range result.Objects {
		data, err := object.Manifest()
		if err != nil {
			return fmt.Errorf("%s: %w", object.Source, err)
		}
		d.manifests = append(d.manifests, releaseapi.Manifest{Source: object.Source, Object: data})
	}
	d.findings = d.redacted(result.Findings)
	d.losses = result.Losses
	d.unclaimed = result.Unclaimed
	d.mirrored = result.Mirrored
	d.unserved = result.Unserved
	d.targets = result.Targets
	d.moves = result.Moves
	d.missed = result.Missed
	d.refusesOlderCommit = result.RefusesOlderCommit
	return nil
}
