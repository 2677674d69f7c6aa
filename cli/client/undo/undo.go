// Package undo has the commands `peer undo` and `peer releases`.
package undo

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"shoal/cli/client/compose/load"
	"shoal/cli/client/connect"
	"shoal/cli/client/releases"
	"shoal/cli/client/stdio"
	"shoal/cli/client/up"
	"shoal/peer/wire/releaseapi"
)

// Command is `peer undo`.
type Command struct {
	Target     string         `arg:"" optional:"" help:"release/NAME or namespace/NAME. Default: your last release or change in the namespace."`
	Namespace  string         `short:"n" help:"The namespace. Default: that of this directory's Compose project, or the kubeconfig's."`
	Stage      load.Stage     `placeholder:"NAME" help:"A stage of this directory's Compose project."`
	Preview    up.PreviewFlag `placeholder:"NAME" help:"A preview of this directory's Compose project."`
	ToRevision int            `placeholder:"N" help:"Return a release to this good revision. Default: the last one with other manifests."`
	Merge      bool           `help:"Restore a namespace although another one has its name now, and merge the two."`
	DeletedAt  time.Time      `placeholder:"TIME" help:"Restore a namespace from its deletion at this time. Default: the last one."`
	Allow      []string       `enum:"empty-volume,interrupt-job" placeholder:"RISK" help:"Accept a risk that --yes does not: ${enum}."`
	stdio.Consent
	connect.Flags
}

// Help returns the details of the command's help.
func (*Command) Help() string {
	return "Shows a plan, then commits it in one transaction with your permissions. Jobs are not run again, and no volume is deleted. " +
		"Deleted Secrets and volumes return only within the setting keep-deleted.\n\n" +
		"\tpeer undo -n shop\n\tpeer undo -n shop release/shop --to-revision 3 --dry-run\n\tpeer undo namespace/shop --yes"
}

// request reads the target. The namespace is empty if the arguments name none.
func (c *Command) request() (request releaseapi.UndoRequest, namespace string, err error) {
	kind, name, _ := strings.Cut(c.Target, "/")
	named := name != "" && !strings.Contains(name, "/")
	kind = strings.ToLower(kind)
	isNamespace := named && (kind == "namespace" || kind == "namespaces" || kind == "ns")
	switch {
	case c.ToRevision < 0:
		return request, "", fmt.Errorf("--to-revision %d: revisions begin at 1", c.ToRevision)
	case !c.DeletedAt.IsZero() && !isNamespace:
		return request, "", errors.New("--deleted-at applies only to namespace/NAME")
	case c.Merge && !isNamespace:
		return request, "", errors.New("--merge applies only to namespace/NAME")
	case c.Target == "":
		return releaseapi.UndoRequest{ToRevision: c.ToRevision}, c.Namespace, nil
	case named && (kind == "release" || kind == "releases"):
		return releaseapi.UndoRequest{Release: name, ToRevision: c.ToRevision}, c.Namespace, nil
	case !isNamespace:
		return request, "", fmt.Errorf("cannot undo %q: write release/NAME or namespace/NAME, or nothing for your last change", c.Target)
	case c.Stage != "":
		return request, "", fmt.Errorf("%s names the namespace: leave out --stage and --preview", c.Target)
	case c.ToRevision != 0:
		return request, "", errors.New("--to-revision applies only to a release")
	case c.Namespace != "" && c.Namespace != name:
		return request, "", fmt.Errorf("%s and --namespace %s contradict each other", c.Target, c.Namespace)
	}
	return releaseapi.UndoRequest{Namespace: true, Merge: c.Merge, DeletedAt: c.DeletedAt}, name, nil
}

// Run plans the undo, asks, commits, and waits for a release.
func (c *Command) Run(ctx context.Context, source *connect.Source, std stdio.Streams) error {
	request, namespace, err := c.request()
	if err != nil {
		return err
	}
	cluster, err := c.Connect(source)
	if err != nil {
		return err
	}
	location, err := (&up.Project{Namespace: namespace, Stage: c.Stage}).Locate(ctx, cluster, source.Warn)
	if err != nil {
		return err
	}
	namespace = location.Namespace
	client, err := releases.New(cluster.Config, namespace)
	if err != nil {
		return err
	}
	client.InterruptJobs = slices.Contains(c.Allow, "interrupt-job")
	client.Out = std.Out
	plan, err := client.PlanUndo(ctx, request)
	if err != nil {
		return err
	}
	fmt.Fprintf(std.Out, "Cluster %s, namespace %s\n", stdio.Plain(location.Describe(ctx, cluster)), namespace)
	releases.PrintPlan(std.Out, plan)
	switch {
	case plan.UpToDate && plan.Unrestored > 0 && !c.DryRun:
		return unrestored(plan.Unrestored)
	case plan.UpToDate && request.Namespace && len(plan.EmptyClaims) > 0 && !c.DryRun && !slices.Contains(c.Allow, "empty-volume"):
		return fmt.Errorf("these claims exist again, without their former data: %s; replace them as the plan says, "+
			"or accept that with --allow empty-volume; nothing was changed", stdio.Plain(strings.Join(plan.EmptyClaims, ", ")))
	case plan.UpToDate:
		fmt.Fprintln(std.Out, "There is nothing to undo.")
		return nil
	case c.DryRun:
		return nil
	}
	if client.AllowEmpty, err = c.confirm(ctx, std, plan); err != nil {
		return err
	}
	result, err := client.CommitUndo(ctx, request, plan)
	if err != nil {
		return err
	}
	return report(ctx, client, plan, result, std)
}

// confirm asks about a plan, and reports whether claims may lack their data. --yes does not accept that, because scripts pass it on every run.
func (c *Command) confirm(ctx context.Context, std stdio.Streams, plan *releaseapi.Result) (allowEmpty bool, err error) {
	allowEmpty = slices.Contains(c.Allow, "empty-volume")
	if len(plan.EmptyClaims) == 0 || allowEmpty {
		return allowEmpty, c.Confirm(ctx, std, "Undo?")
	}
	claims := stdio.Plain(strings.Join(plan.EmptyClaims, ", "))
	if !c.MayAsk(std) {
		return false, fmt.Errorf("these claims would not get their data back: %s; first bring back a kept volume or a backup (`peer help undo`), "+
			"or accept that with --allow empty-volume; nothing was changed", claims)
	}
	return true, c.Confirm(ctx, std, "Undo, WITHOUT the data of "+claims+"?")
}

func unrestored(count int) error {
	return fmt.Errorf("%d objects were not restored: fix the causes above and run the command again", count)
}

func report(ctx context.Context, client *releases.Client, plan, result *releaseapi.Result, std stdio.Streams) error {
	releases.PrintNewWarnings(std.Out, plan, result)
	if result.Release == nil {
		// For 0.7: its peers do not count, so the result is compared with the plan.
		if missing := max(result.Unrestored, present(plan)-present(result)); missing > 0 && len(result.Warnings) > 0 {
			return unrestored(missing)
		}
		fmt.Fprintln(std.Out, "Done.")
		return nil
	}
	release, err := client.Wait(ctx, result.Release, releases.PrintProgress(std.Out))
	if err == nil {
		releases.PrintGood(std.Out, release)
	}
	return err
}

// present counts the namespaced objects that exist after a plan.
func present(result *releaseapi.Result) (n int) {
	for _, change := range result.Changes {
		if !change.NotAtomic && change.Action != releaseapi.Delete {
			n++
		}
	}
	return n
}
