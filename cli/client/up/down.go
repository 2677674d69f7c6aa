package up

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"shoal/cli/client/compose"
	"shoal/cli/client/compose/load"
	"shoal/cli/client/connect"
	"shoal/cli/client/releases"
	"shoal/cli/client/stdio"
	"shoal/peer/wire/releaseapi"
)

// DownCommand is `peer down`.
type DownCommand struct {
	Project
	Volumes    bool `short:"v" help:"Also delete the named and anonymous volumes with their data, and the history."`
	AllVolumes bool `help:"As --volumes, and also delete the data of bind mounts and of volumes that left the project."`
	// MayBeAbsent makes it a success if there is no release, as in Docker.
	MayBeAbsent bool `kong:"-"`

	// editPins decides what remains of the pins. kept and confirmed are as in Removal.
	editPins  func(sparePins)
	kept      map[string]string
	confirmed func(context.Context) error
}

// Help returns the details of the help.
func (*DownCommand) Help() string {
	return "Stops services before those that they depend on, deletes the release, and waits until its pods have stopped. The volumes and " +
		"the namespace stay, so `peer up` finds the data again. With -p, needs no files. A preview is deleted whole, with its volumes." +
		"\n\n\tpeer down\n\tpeer down -p shop --volumes"
}

// Destroys makes an empty flag an error.
func (c *DownCommand) Destroys() bool {
	return (c.Volumes || c.AllVolumes || c.Stage.PreviewName() != "") && !c.DryRun
}

// Run removes the project's release.
func (c *DownCommand) Run(ctx context.Context, source *connect.Source, std stdio.Streams) error {
	if c.Stage.PreviewName() != "" {
		return c.removePreview(ctx, source, std)
	}
	t, err := c.connect(ctx, source, std)
	if err != nil {
		return err
	}
	request, err := c.request(ctx, std, t)
	if err != nil {
		return err
	}
	c.editPins = dropBuilds
	if request.RemoveAllClaims { // no data is left that depends on a version
		c.editPins = func(pins sparePins) { clear(pins) }
	}
	return c.remove(ctx, std, t, request)
}

// prepareRemoval follows the confirmation.
func (c *DownCommand) prepareRemoval(ctx context.Context, std stdio.Streams, t *target) error {
	// Without its pin, a database could return in a version that rewrites its data.
	if err := t.leavePins(ctx, c.editPins); err != nil && !c.AllVolumes {
		reason := "the next release resolves the tags again, because their pins cannot be saved: " + err.Error()
		if err := c.consent(ctx, std, riskMovedTag, reason, "remove the cause"); err != nil {
			return err
		}
	}
	if c.confirmed == nil {
		return nil
	}
	return c.confirmed(ctx)
}

// remove plans and commits the removal of the whole release.
func (c *DownCommand) remove(ctx context.Context, std stdio.Streams, t *target, request releaseapi.Request) error {
	plan, err := t.releases.Plan(ctx, t.release, request)
	switch {
	case apierrors.IsNotFound(err) && c.MayBeAbsent:
		fmt.Fprintf(std.Out, "There is no %s.\n", t)
		return nil
	case apierrors.IsNotFound(err):
		return fmt.Errorf("there is no %s", t)
	case err != nil:
		return err
	case plan.UpToDate:
		fmt.Fprintf(std.Out, "Nothing to remove of %s.\n", t)
		if c.DryRun {
			return nil
		}
		if err := c.prepareRemoval(ctx, std, t); err != nil {
			return err
		}
		return t.releases.WaitUntilGone(ctx, plan.Release, releases.PrintProgress(std.Out))
	}
	explainKept(plan, c.kept)
	question := printRemoval(std.Out, t, request, plan)
	t.printBackupsOfDeleted(ctx, std.Out, plan)
	if c.DryRun {
		return nil
	}
	if err := c.Confirm(ctx, std, question); err != nil {
		return err
	}
	if err := c.prepareRemoval(ctx, std, t); err != nil {
		return err
	}
	var committed *releaseapi.Result
	if err = t.stopDependents(ctx, std.Out, plan); err == nil {
		committed, err = t.releases.Commit(ctx, t.release, request, plan)
	}
	if err != nil {
		if ctx.Err() != nil {
			err = errors.New("interrupted")
		}
		return fmt.Errorf("%w\nsome services of release %s may have stopped: %s", err, t.release, howToContinue)
	}
	if committed.Release != nil {
		err = t.releases.WaitUntilGone(ctx, committed.Release, releases.PrintProgress(std.Out))
	}
	if err == nil {
		fmt.Fprintf(std.Out, "Removed release %s.\n", t.release)
		t.noteStalePaths(ctx, std.Out, nil)
		t.leaveVariables(ctx, std.Out, request.RemoveClaims)
	}
	return err
}

const howToContinue = "repeat this command to remove the rest, or run `peer up` to bring them back"

// printRemoval prints the plan, and returns the question that confirms it.
func printRemoval(out io.Writer, t *target, request releaseapi.Request, plan *releaseapi.Result) (question string) {
	fmt.Fprintf(out, "Plan for %s:\n", t)
	releases.PrintPlan(out, plan)
	if !request.RemoveClaims {
		return "Remove the release, and keep its volumes?"
	}
	fmt.Fprintf(out, "The release's revisions are deleted for good. The data of deleted claims is kept as the setting keep-deleted says: "+
		"within that time, `peer undo -n %s release/%s` restores the claims, and a later `peer up` uses them.\n", t.namespace, t.release)
	if !request.RemoveAllClaims && slices.ContainsFunc(plan.Changes, func(c releaseapi.Change) bool { return c.Action == releaseapi.Keep }) {
		fmt.Fprintln(out, "As in Docker, bind mounts and volumes that the project no longer declares stay; --all-volumes deletes them.")
	}
	return "Remove the release, and DELETE the data of these volumes?"
}

// request checks that the release is this project's, and names the claims that Docker would keep or delete. The cluster knows the
// deployed files, but Docker goes by the present ones.
func (c *DownCommand) request(ctx context.Context, std stdio.Streams, t *target) (releaseapi.Request, error) {
	request := releaseapi.Request{Remove: true, RemoveClaims: c.Volumes || c.AllVolumes, RemoveAllClaims: c.AllVolumes}
	project, err := c.presentProject(ctx, t)
	if err != nil && request.RemoveClaims {
		return request, fmt.Errorf("the files say which volumes are deleted, and cannot be read: %w\n"+
			"repair them, or go by the deployed revision with `-p %s` and no -f; nothing was changed", err, cmp.Or(t.id.Base, t.id.Name))
	}
	if t.id.Dir != "" {
		if err := c.checkOrigin(ctx, std, t, cmp.Or(project, namedProject(t.id))); err != nil {
			return request, err
		}
		if err := c.consentToNamesake(ctx, std, t, t.namesake.lacking()); err != nil {
			return request, err
		}
		t.releases.Origin = nil // the data that stays is that of the deployed project
	}
	if !request.RemoveClaims {
		return request, nil
	}
	ofProject := metav1.ListOptions{LabelSelector: compose.ProjectLabel + "=" + t.release}
	claims, err := t.api.CoreV1().PersistentVolumeClaims(t.namespace).List(ctx, ofProject)
	if apierrors.IsForbidden(err) && project == nil {
		return request, nil
	} else if err != nil {
		return request, err
	}
	for _, claim := range claims.Items {
		if source := claim.Annotations[releaseapi.ClaimSourceAnnotation]; c.keeps(project, source) {
			request.KeepClaims = append(request.KeepClaims, claim.Name)
		} else if project != nil && strings.HasPrefix(source, "volume ") { // also if the last revision skipped its service
			request.DeclaredClaims = append(request.DeclaredClaims, claim.Name)
		}
	}
	return request, nil
}

// presentProject loads the Compose files with all profiles. It is nil if the command uses none.
func (c *DownCommand) presentProject(ctx context.Context, t *target) (*compose.Project, error) {
	if c.ProjectName != "" && len(c.File) == 0 {
		return nil, nil
	}
	options, err := c.composeOptions()
	if options == nil {
		return nil, err
	}
	options.Profiles = []string{"*"}
	options.Stored = t.stored
	project, _, err := load.Project(ctx, *options)
	return project, err
}

// keeps reports whether the claim with a source stays. project may be nil.
func (c *DownCommand) keeps(project *compose.Project, source string) bool {
	id, named := strings.CutPrefix(source, "volume ")
	if !named || project == nil {
		return !c.AllVolumes && !releaseapi.IsVolumeSource(source)
	}
	declared := false
	for key, volume := range project.Volumes {
		switch {
		case bool(volume.External) && (key == id || compose.Name(volume.Name) == compose.Name(id)):
			return true
		case volume.Name == id || key == id && volume.Name == project.Name+"_"+key:
			declared = true
		}
	}
	return !declared && !c.AllVolumes
}

// connect finds the release. With -p, it reads no files.
func (c *DownCommand) connect(ctx context.Context, source *connect.Source, std stdio.Streams) (*target, error) {
	if err := c.adoptStage(ctx, source); err != nil {
		return nil, err
	}
	if c.ProjectName != "" && len(c.File) == 0 {
		return c.connectTo(ctx, source, load.Named(c.ProjectName, c.Stage), "")
	}
	options, err := c.composeOptions()
	if err != nil {
		return nil, err
	}
	if options == nil {
		set, name, err := c.readManifests(std)
		if err != nil {
			return nil, err
		}
		return c.connectTo(ctx, source, load.Named(name, ""), set.Namespace)
	}
	const advice = "%w\nname the project with -p to remove it without its files"
	id, err := load.Identify(*options)
	if err != nil {
		return nil, fmt.Errorf(advice, err)
	}
	t, err := c.connectWithVariables(ctx, source, id, options)
	if err != nil {
		return nil, err
	}
	if err := load.Check(ctx, *options); err != nil {
		return nil, fmt.Errorf(advice, err)
	}
	return t, nil
}
