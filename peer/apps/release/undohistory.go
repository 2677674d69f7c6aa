package release

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"shoal/consensus/store"
	"shoal/internal/warning"
	"shoal/peer/diagnose"
	"shoal/peer/state/history"
	"shoal/peer/wire/releaseapi"
	"shoal/peer/wire/releaseapi/manifest"
	"shoal/peer/wire/releaseapi/record"
)

// undoChange reverts one change of the history. A change that a release made is reverted only with its whole revision: a Deployment alone
// would return to a template whose Secrets, Services and volumes have moved on.
func (s *session) undoChange(ctx context.Context, request releaseapi.UndoRequest, all map[string]record.History,
	dryRun bool) (*releaseapi.Result, error) {
	changes, err := s.userChanges(ctx)
	if err != nil {
		return nil, err
	}
	i := slices.IndexFunc(changes, func(c history.Change) bool { return c.Revision.String() == request.Change })
	if i < 0 {
		return nil, refuse("the history of namespace %s has no change %s by a user: a change cannot be reverted if the namespace was deleted "+
			"since, or if the history has a gap after it", s.namespace, request.Change)
	}
	c := changes[i]
	if revision, found := diagnose.RevisionsOf(changes)[c.Revision]; found {
		return s.undoRevision(ctx, request, revision, all, dryRun)
	}
	if isRecord(c.Key) {
		return nil, refuse("the record of a release cannot be reverted")
	}
	if err := s.checkAccess(ctx, c); err != nil {
		return nil, err
	}
	result, err := s.undoChanges(ctx, request.Base, changes[i:i+1], changes, dryRun)
	if err == nil {
		result.Summary = fmt.Sprintf("Revert the change by %s of %s.", c.By, c.Revision.Time().UTC().Format(time.RFC3339))
	}
	return result, err
}

// checkAccess keeps a user from reading, by restoring it, what the history does not show to that user. It shows no Secret's value.
func (s *session) checkAccess(ctx context.Context, c history.Change) error {
	value := c.Value
	if c.Deleted {
		value = c.Before
	}
	ref, resource, _ := diagnose.Identify(store.KV{Key: c.Key, Value: value})
	switch {
	case c.By == s.user.GetName():
	case !s.may(ctx, "list", resource, s.namespace, ""):
		return refusal(http.StatusForbidden, metav1.StatusReasonForbidden,
			"reverting another user's change requires the permission to list %s", resource)
	case ref.Kind == manifest.Secret.Kind && !c.Created && !s.may(ctx, "get", resource, "", ""):
		return refusal(http.StatusForbidden, metav1.StatusReasonForbidden,
			"restoring a Secret that another user changed requires the permission to get Secrets in all namespaces")
	}
	return nil
}

// undoRevision returns a release to the good revision that preceded one of its revisions.
func (s *session) undoRevision(ctx context.Context, request releaseapi.UndoRequest, revision diagnose.ReleaseRevision,
	all map[string]record.History, dryRun bool) (*releaseapi.Result, error) {
	h := all[revision.Name]
	r := h.Find(func(r *record.Record) bool { return r.Revision == revision.Number })
	switch {
	case r == nil:
		return nil, refuse("revision %d of release %s is no longer recorded", revision.Number, revision.Name)
	case r == h.Head():
	case h.At(r.Good) == nil:
		return nil, refuse("no good revision before revision %d of release %s is recorded", revision.Number, revision.Name)
	default:
		request.ToRevision = r.Good.Revision
		s.warn(warning.Surprise, "this also reverts all later revisions, up to revision %d", h.Head().Revision)
	}
	return s.undoRelease(ctx, request, revision.Name, all, dryRun)
}

// checkSuccessors refuses to create a deleted workload again beside one that a user has created since, and that has its volume or port now.
func (s *session) checkSuccessors(ctx context.Context, old version, e edit) error {
	held := inUse(old.Object)
	if held.Empty() {
		return nil
	}
	var later handover
	for _, c := range e.createdLater {
		created, err := readVersion(store.KV{Key: c.Key, Value: c.Value})
		if err != nil || !manifest.IsWorkload(created.Kind()) { // a Secret has no content
			continue
		}
		resource, err := s.resourceOf(ctx, created.Object)
		if err != nil {
			return err
		}
		live, err := lookUp(ctx, s.objects(resource, created.Ref()), created.GetName())
		if aborts(ctx, err) {
			return err
		}
		if live != nil && live.GetDeletionTimestamp() == nil {
			later.note(nil, live)
		}
	}
	reason, err := s.takeOver(ctx, old.Object, held, later.successors)
	if reason != "" {
		return refuse("both would run at once, because %s: delete that workload or scale it to 0 first", reason)
	}
	return err
}
