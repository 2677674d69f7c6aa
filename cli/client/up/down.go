package up

import (
	"context"
	"fmt"

	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"shoal/cli/client/compose/load"
	"shoal/cli/client/connect"
	"shoal/cli/client/releases"
	"shoal/cli/client/stdio"
	"shoal/peer/ops/release/releaseapi"
)

// DownCommand is `peer down`.
type DownCommand struct {
	Project
	Volumes bool `short:"v" help:"Also delete the project's volumes with their data, and its history."`
}

// Help returns the details of the help.
func (*DownCommand) Help() string {
	return "Deletes the objects of the release in one transaction. The volumes and the namespace stay, so `peer up` finds the data again. " +
		"With -p, needs no files.\n\n\tpeer down\n\tpeer down -p shop --volumes"
}

// Run removes the project's release.
func (c *DownCommand) Run(ctx context.Context, source *connect.Source, std stdio.Streams) error {
	name, namespace, err := c.name(ctx, std)
	if err != nil {
		return err
	}
	t, err := c.connectTo(ctx, source, name, namespace)
	if err != nil {
		return err
	}
	request := releaseapi.Request{Remove: true, RemoveClaims: c.Volumes}
	plan, err := t.releases.Plan(ctx, t.release, request)
	switch {
	case apierrors.IsNotFound(err):
		return fmt.Errorf("there is no %s", t)
	case err != nil:
		return err
	case plan.UpToDate:
		fmt.Fprintf(std.Out, "Nothing to remove of %s.\n", t)
		return nil
	}
	fmt.Fprintf(std.Out, "Plan for %s:\n", t)
	if releases.PrintPlan(std.Out, plan); c.Volumes {
		fmt.Fprintf(std.Out, "The release's revisions are deleted for good. The data is lost too, unless the setting keep-deleted is on: within "+
			"that time, `peer undo -n %s release/%s` restores the claims, and a later `peer up` uses them.\n", t.namespace, t.release)
	}
	if c.DryRun {
		return nil
	}
	question := "Remove the release, and keep its volumes?"
	if c.Volumes {
		question = "Remove the release, and DELETE the data of its volumes?"
	}
	if err := c.confirm(ctx, std, question); err != nil {
		return err
	}
	committed, err := t.releases.Commit(ctx, t.release, request, plan)
	if err == nil && committed.Release != nil {
		_, err = t.releases.Wait(ctx, committed.Release, releases.PrintProgress(std.Out))
	}
	if err == nil {
		fmt.Fprintf(std.Out, "Removed release %s.\n", t.release)
	}
	return err
}

// name returns the name of the project, and the namespace that its manifests name.
func (c *DownCommand) name(ctx context.Context, std stdio.Streams) (name, namespace string, err error) {
	if c.ProjectName != "" && len(c.File) == 0 {
		return c.ProjectName, "", nil
	}
	options, err := c.composeOptions()
	if err != nil {
		return "", "", err
	}
	if options != nil {
		if name, err = load.Name(ctx, *options); err != nil {
			err = fmt.Errorf("%w\nname the project with -p to remove it without its files", err)
		}
		return name, "", err
	}
	set, name, err := c.readManifests(std)
	if err != nil {
		return "", "", err
	}
	return name, set.Namespace, nil
}
