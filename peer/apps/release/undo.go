package release

import (
	"context"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"shoal/internal/rules/delivery"
	"shoal/peer/state/feed"
	"shoal/peer/state/history"
	"shoal/peer/wire/releaseapi"
	"shoal/peer/wire/releaseapi/manifest"
	"shoal/peer/wire/releaseapi/record"
)

// undo plans or commits the reverse of a release, of a change, or of the deletion of the namespace.
func (s *session) undo(ctx context.Context, request releaseapi.UndoRequest, dryRun bool) (*releaseapi.Result, error) {
	ofRelease := request.Release != "" || request.ToRevision != 0
	if request.Namespace && ofRelease || request.Change != "" && (request.Namespace || ofRelease) ||
		(request.Merge || !request.DeletedAt.IsZero()) && !request.Namespace {
		return nil, apierrors.NewBadRequest("a request names either the namespace, a release or a change; merge and deletedAt need the namespace")
	}
	if !dryRun && request.Base == "" {
		return nil, apierrors.NewBadRequest("a commit needs the base that a dry run returns")
	}
	return s.repeat(ctx, func() (*releaseapi.Result, error) {
		namespace, err := s.liveNamespace(ctx)
		if err != nil {
			return nil, err
		}
		all, err := s.histories(ctx)
		switch result := repeated(all, request.ID); {
		case err != nil:
			return nil, err
		case result != nil && !dryRun:
			return result, nil
		case request.Namespace:
			return s.restoreNamespace(ctx, request, namespace != nil, all, dryRun)
		case namespace == nil:
			return nil, refuse("namespace %s does not exist; if it was deleted, `peer undo namespace/%[1]s` restores it", s.namespace)
		case request.Change != "":
			return s.undoChange(ctx, request, all, dryRun)
		case request.Release != "":
			return s.undoRelease(ctx, request, request.Release, all, dryRun)
		case request.ToRevision != 0 && len(all) != 1:
			return nil, refuse("namespace %s has %d releases: name one, as release/NAME", s.namespace, len(all))
		case request.ToRevision != 0:
			return s.undoRelease(ctx, request, slices.Collect(maps.Keys(all))[0], all, dryRun)
		}
		return s.undoLast(ctx, request, all, dryRun)
	})
}

// undoLast reverts the user's last release or change, whichever is newer.
func (s *session) undoLast(ctx context.Context, request releaseapi.UndoRequest, all map[string]record.History,
	dryRun bool) (*releaseapi.Result, error) {
	changes, err := s.userChanges(ctx)
	if err != nil {
		return nil, err
	}
	var last *record.Record
	for _, h := range all {
		for _, r := range h.Records {
			if r.Sender.Username == s.user.GetName() && (last == nil || r.Committed.After(last.Committed)) {
				last = r
			}
		}
	}
	s.warnOfStoredVariables(changes)
	if burst := lastBurst(slices.DeleteFunc(slices.Clone(changes), isRoutine), s.user.GetName()); len(burst) > 0 {
		return s.undoChanges(ctx, request.Base, burst, changes, dryRun)
	}
	if last == nil {
		return nil, refuse("neither a release nor the history has a change by %s in namespace %s", s.user.GetName(), s.namespace)
	}
	if head := all[last.Name].Head(); head != last {
		return nil, refuse("%s committed revision %d of release %s after your revision %d; `peer undo release/%[3]s` reverts revision %[2]d",
			head.Sender.Username, head.Revision, head.Name, last.Revision)
	}
	return s.undoRelease(ctx, request, last.Name, all, dryRun)
}

// burstGap is the longest pause between two changes of one command, such as `kubectl apply` of several objects.
const burstGap = 2 * time.Second

// lastBurst returns a user's last changes that followed each other closely, oldest first. It is empty if the user's last change was a release.
func lastBurst(changes []history.Change, user string) (burst []history.Change) {
	for _, c := range slices.Backward(changes) {
		if c.By != user {
			continue
		}
		if isRecord(c.Key) && c.Created || len(burst) > 0 && burst[len(burst)-1].Revision.Time().Sub(c.Revision.Time()) > burstGap {
			break
		}
		burst = append(burst, c)
	}
	slices.Reverse(burst)
	return burst
}

func isRecord(key string) bool {
	_, _, named := record.ParseName(path.Base(key))
	return named && path.Dir(path.Dir(key))+"/" == feed.Secrets
}

// undoTarget returns the revision that was asked for, or else the last good one that differs from the latest.
func undoTarget(h record.History, revision int) (*record.Record, error) {
	head := h.Head()
	list := fmt.Sprintf("`peer releases -n %s` lists the revisions", head.Namespace)
	good := h.At(head.Good)
	switch {
	case revision != 0:
		if good = h.Find(func(r *record.Record) bool { return r.Revision == revision && r.State == releaseapi.Good }); good == nil {
			return nil, refuse("release %s has no good revision %d; %s", head.Name, revision, list)
		}
		return good, nil
	case head.Reverted:
		return nil, refuse("revision %d of release %s was already rolled back to revision %d: correct the cause and run `peer up`, "+
			"or go further back with --to-revision; %s", head.Revision, head.Name, head.Good.Revision, list)
	case good == nil && head.State == releaseapi.Removed:
		return nil, refuse("release %s was removed, and no good revision of it is recorded; `peer up` deploys it again", head.Name)
	case good == nil:
		return nil, refuse("release %s has no good revision before revision %d; `peer down` removes the release", head.Name, head.Revision)
	}
	for earlier := good; earlier != nil; earlier = h.At(earlier.Good) {
		if !sameManifests(earlier, head) {
			return earlier, nil
		}
	}
	return good, nil
}

func sameManifests(a, b *record.Record) bool {
	first, errFirst := a.Manifests()
	second, errSecond := b.Manifests()
	return errFirst == nil && errSecond == nil &&
		slices.EqualFunc(first, second, func(x, y manifest.Object) bool { return record.Digest(x) == record.Digest(y) })
}

// removedClaims returns the deletions of claims that were committed with a revision.
func removedClaims(changes []history.Change, r *record.Record) (deletions []history.Change) {
	for _, commit := range slices.Backward(changes) {
		if !commit.Created || !isRecord(commit.Key) || path.Base(commit.Key) != record.SecretName(r.Name, r.Revision) {
			continue
		}
		for _, c := range changes {
			if c.By == commit.By && c.Revision <= commit.Revision && commit.Revision.Time().Sub(c.Revision.Time()) <= burstGap &&
				path.Base(path.Dir(path.Dir(c.Key))) == "persistentvolumeclaims" && (edit{last: c}).deletes() {
				deletions = append(deletions, c)
			}
		}
		break
	}
	return deletions
}

// restoreClaims undoes what is left to undo of `peer down --volumes`. The result is nil if the history has no such deletions.
func (s *session) restoreClaims(ctx context.Context, base string, head *record.Record, dryRun bool) (*releaseapi.Result, error) {
	changes, err := s.userChanges(ctx)
	deletions := removedClaims(changes, head)
	if err != nil || len(deletions) == 0 {
		return nil, err
	}
	result, err := s.undoChanges(ctx, base, deletions, changes, dryRun)
	if err == nil {
		result.Summary = fmt.Sprintf("Restore the claims of release %s. Its revisions were deleted, so run `peer up` afterwards.", head.Name)
	}
	return result, err
}

// undoRelease commits the manifests of an earlier good revision, as a new revision.
func (s *session) undoRelease(ctx context.Context, request releaseapi.UndoRequest, name string, all map[string]record.History,
	dryRun bool) (*releaseapi.Result, error) {
	head := all[name].Head()
	if head == nil {
		return nil, apierrors.NewNotFound(releases, name)
	}
	if head.State == releaseapi.Removed && all[name].At(head.Good) == nil && request.ToRevision == 0 {
		if result, err := s.restoreClaims(ctx, request.Base, head, dryRun); result != nil || err != nil {
			return result, err
		}
	}
	good, err := undoTarget(all[name], request.ToRevision)
	if err != nil {
		return nil, err
	}
	objects, err := good.Manifests()
	if err != nil {
		return nil, refuse("%v", err)
	}
	// No Job runs again. One that has completed and is the same in both revisions stays.
	stays := map[string]bool{}
	objects = slices.DeleteFunc(objects, func(o manifest.Object) bool {
		if o.Kind() != manifest.Job {
			return false
		}
		item, _ := head.Inventory.Find(manifest.KeyOf(o.Ref()))
		if item.Digest == record.Digest(o) {
			live, _ := lookUp(ctx, s.objects(resourceOfItem(item), item.Ref), item.Name) // an unreadable Job is left out
			stays[o.GetName()] = live != nil && hasCondition(live, "Complete")
		}
		return !stays[o.GetName()]
	})
	for _, o := range objects {
		manifest.WaiveJobs(o, func(job string) bool { return stays[job] })
	}
	d := &draft{name: name, Set: manifest.Set{Objects: objects}, reverting: true, origin: good.Origin, commit: good.Commit}
	d.Request = releaseapi.Request{Base: request.Base, ID: request.ID}
	if d.finished, err = s.finishedIn(ctx, all[name], good, objects); err != nil {
		return nil, err
	}
	reverted, err := s.undoVariables(ctx, d, all[name].Current(), good, dryRun)
	if err != nil {
		return nil, err
	}
	result, err := s.attempt(ctx, d, all, dryRun)
	if err == nil {
		result.Summary = fmt.Sprintf("Return release %s from revision %d (%s, by %s) to revision %d. ",
			name, head.Revision, head.State, head.Sender.Username, good.Revision)
		if len(reverted) > 0 {
			result.Summary += fmt.Sprintf("Also revert the stored %s. ", strings.Join(reverted, ", "))
		}
		if slices.ContainsFunc(objects, func(o manifest.Object) bool { return len(delivery.Uses(delivery.PodOf(o.Unstructured))) > 0 }) {
			result.Summary += "Its local files are delivered again; what the services wrote stays."
		} else {
			result.Summary += "Data in volumes stays as it is."
		}
	}
	return result, err
}
