package up

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"shoal/cli/client/compose"
	"shoal/cli/client/releases"
	"shoal/cli/client/stdio"
	"shoal/internal/sleep"
	"shoal/internal/warning"
	"shoal/peer/wire/releaseapi"
)

// Removal is what `peer compose down` or `rm` removes.
type Removal struct {
	// Services are the names of the services' objects. They need not be deployed.
	Services []string
	// Whole removes the release, because nothing else is in it.
	Whole bool
	// Volumes is set if the history of a whole release goes too. Claims are deleted, and the claims in Kept stay, each for a reason.
	Volumes bool
	Claims  []string
	Kept    map[string]string
	// Images is "all" or "local" to drop the services' pins.
	Images string
	// Ask asks for confirmation. Confirmed, if set, is called before anything is removed.
	Ask       bool
	Confirmed func(context.Context) error
}

// partialTimeout is how long the remaining services have to show that a partial removal has done no harm.
const partialTimeout = time.Minute

// Remove removes services, and leaves their pins.
func (a *App) Remove(ctx context.Context, std stdio.Streams, r Removal) error {
	c := &DownCommand{Project: *a.flags, MayBeAbsent: true, kept: r.Kept, confirmed: r.Confirmed, editPins: func(sparePins) {}}
	c.Yes = !r.Ask
	if r.Images != "" {
		c.editPins = dropImages(a.Files, r.Services, r.Images == "local")
	}
	t := a.target
	if err := a.flags.consentToNamesake(ctx, std, t, t.namesake.lacking()); err != nil {
		return err
	}
	t.releases.Origin = nil // the data that stays is that of the deployed project
	if !r.Whole {
		return c.removePart(ctx, std, t, r)
	}
	request := releaseapi.Request{Remove: true, RemoveClaims: r.Volumes}
	if r.Volumes {
		request.DeclaredClaims = r.Claims
		for name := range r.Kept {
			request.KeepClaims = append(request.KeepClaims, name)
		}
		slices.Sort(request.KeepClaims)
	}
	return c.remove(ctx, std, t, request)
}

// removePart commits a revision without some services. It deletes their workloads itself, because the cluster would wait for the others first.
func (c *DownCommand) removePart(ctx context.Context, std stdio.Streams, t *target, r Removal) error {
	request, plan, err := t.planWithout(ctx, r)
	if err != nil {
		return err
	}
	if plan.UpToDate && len(r.Claims) == 0 {
		fmt.Fprintf(std.Out, "Nothing to remove of %s.\n", t)
	} else {
		fmt.Fprintf(std.Out, "Plan for %s:\n", t)
		releases.PrintPlan(std.Out, plan)
		t.printBackupsOfDeleted(ctx, std.Out, plan)
	}
	if c.DryRun {
		return nil
	}
	if len(r.Claims) > 0 {
		if err := c.Confirm(ctx, std, "DELETE the data of these volumes?"); err != nil {
			return err
		}
	}
	if err := c.prepareRemoval(ctx, std, t); err != nil {
		return err
	}
	if !plan.UpToDate {
		if err := t.commitWithout(ctx, std.Out, request, plan); err != nil {
			return fmt.Errorf("%w\nsome services of release %s may have stopped: %s", err, t.release, howToContinue)
		}
	}
	if len(r.Services) > 0 {
		t.noteStalePaths(ctx, std.Out, r.Services)
	}
	return t.deleteClaims(ctx, r.Claims)
}

// planWithout returns a plan in which the workloads and claims are deleted.
func (t *target) planWithout(ctx context.Context, r Removal) (releaseapi.Request, *releaseapi.Result, error) {
	request := releaseapi.Request{NoRollback: true, TimeoutSeconds: int(partialTimeout.Seconds())}
	t.releases.InterruptJobs = true // the user has named what stops
	head, current, err := t.readCurrent(ctx)
	if err != nil {
		return request, nil, err
	}
	plan := &releaseapi.Result{UpToDate: true}
	if parts := compose.Without(current, r.Services, r.Claims); len(parts) < len(current) {
		if parts, err = t.withoutSpentJobs(ctx, parts); err != nil {
			return request, nil, err
		}
		for _, part := range parts {
			request.Manifests = append(request.Manifests, part.Manifest)
			if part.Service != "" {
				request.Untouched = append(request.Untouched, part.Ref)
			}
		}
		if plan, err = t.releases.Plan(ctx, t.release, request); err != nil {
			return request, nil, err
		}
		if err := t.checkHead(ctx, head); err != nil {
			return request, nil, err
		}
	}
	plan.Changes = slices.DeleteFunc(plan.Changes, func(c releaseapi.Change) bool { return c.Kind == claimKind && slices.Contains(r.Claims, c.Name) })
	for i := range plan.Changes {
		if change := &plan.Changes[i]; change.Action == releaseapi.Prune {
			change.Action = releaseapi.Delete
		}
	}
	for _, name := range r.Claims {
		claim := releaseapi.Ref{APIVersion: "v1", Kind: claimKind, Name: name}
		plan.Changes = append(plan.Changes, releaseapi.Change{Ref: claim, Action: releaseapi.Delete})
	}
	explainKept(plan, r.Kept)
	return request, plan, nil
}

const claimKind = "PersistentVolumeClaim"

func explainKept(plan *releaseapi.Result, reasons map[string]string) {
	for i := range plan.Changes {
		if change := &plan.Changes[i]; change.Kind == claimKind && change.Action == releaseapi.Keep && reasons[change.Name] != "" {
			change.Reason = reasons[change.Name]
		}
	}
}

func (t *target) commitWithout(ctx context.Context, out io.Writer, request releaseapi.Request, plan *releaseapi.Result) error {
	workloads, err := t.stoppables(ctx, plan)
	if err != nil {
		return err
	}
	if err := t.stopDependents(ctx, out, plan); err != nil {
		return err
	}
	committed, err := t.releases.Commit(ctx, t.release, request, plan)
	if err != nil {
		return err
	}
	for _, w := range workloads {
		if err := w.delete(ctx); err != nil && !apierrors.IsNotFound(err) {
			return fmt.Errorf("delete %s: %w", w.name, err)
		}
	}
	var names []string
	begun := time.Now()
	for _, w := range workloads {
		if err := t.awaitStop(ctx, out, w, begun.Add(w.grace+releaseapi.StopMargin)); err != nil {
			return err
		}
		names = append(names, w.name)
	}
	if _, err := t.releases.Wait(ctx, committed.Release, releases.PrintProgress(out)); err != nil { // the services that stay decide that
		warning.Failed.Printf(out, "%v", err)
	}
	if len(names) > 0 {
		fmt.Fprintf(out, "Removed %s.\n", strings.Join(names, ", "))
	}
	return ctx.Err()
}

// deleteClaims waits until the claims are gone, so that the next release can create them again.
func (t *target) deleteClaims(ctx context.Context, names []string) error {
	client := t.api.CoreV1().PersistentVolumeClaims(t.namespace)
	for _, name := range names {
		if err := client.Delete(ctx, name, metav1.DeleteOptions{}); err != nil && !apierrors.IsNotFound(err) {
			return err
		}
	}
	for _, name := range names {
		waiting, cancel := context.WithTimeout(ctx, partialTimeout)
		err := sleep.Until(waiting, sleep.Poll{Every: stopPause, Timeout: sleep.Forever}, func() (string, error) {
			_, err := client.Get(waiting, name, metav1.GetOptions{})
			return sleep.Unless(apierrors.IsNotFound(err), "persistentvolumeclaim/"+name+" is deleted when its pods are gone, and still exists"), nil
		})
		cancel()
		if err != nil {
			return err
		}
	}
	return nil
}
