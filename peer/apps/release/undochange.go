package release

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	jsonpatch "gopkg.in/evanphx/json-patch.v4"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/types"
	utiljson "k8s.io/apimachinery/pkg/util/json"
	"k8s.io/apimachinery/pkg/util/mergepatch"
	"k8s.io/client-go/dynamic"

	"shoal/consensus/store"
	"shoal/internal/warning"
	"shoal/peer/diagnose"
	"shoal/peer/state/feed"
	"shoal/peer/state/history"
	"shoal/peer/wire/releaseapi"
	"shoal/peer/wire/releaseapi/manifest"
)

// undoManager is the field manager of the changes that an undo makes.
const undoManager = "shoal-undo"

// userChanges returns the changes that users made in the namespace, oldest first. An earlier namespace of that name may have been another tenant's.
func (s *session) userChanges(ctx context.Context) ([]history.Change, error) {
	if !s.History.Kept() {
		return nil, nil
	}
	namespaces, err := s.History.Namespaces(ctx)
	created, exists := namespaces[s.namespace]
	if err != nil || !exists {
		return nil, err
	}
	scope := history.Scope{Prefixes: []string{feed.Registry}, Namespace: s.namespace}
	changes, whole := s.History.Changes(ctx, scope, created, s.latest(), true)
	// A change before a gap in the history may not be the last one.
	return slices.DeleteFunc(changes, func(c history.Change) bool {
		return c.Revision <= whole || c.By == "" || refOf(c).Namespace != s.namespace
	}), ctx.Err()
}

// latest is a revision above all committed ones, even those of a peer whose clock is ahead.
func (s *Service) latest() store.Revision { return history.End(s.Now().Add(time.Second)) }

func refOf(c history.Change) diagnose.Ref {
	value := c.Value
	if c.Deleted {
		value = c.Before
	}
	ref, _, _ := diagnose.Identify(store.KV{Key: c.Key, Value: value})
	return ref
}

// edit is what a burst of changes did to one object.
type edit struct {
	first, last history.Change
	// laterBy is the next user who changed the object, if any.
	laterBy string
	// earlier is the last change of the object that a user made before the burst, if any.
	earlier store.Revision
	// createdLater are the creations of objects after the burst.
	createdLater []history.Change
}

func (e edit) errChangedSince(user string) error {
	if e.last.By != user || e.laterBy == user {
		return refuse("%s has changed it since", cmp.Or(e.laterBy, "a controller"))
	}
	return refuse("%s changed it after you", cmp.Or(e.laterBy, "a controller"))
}

// deletes reports whether the last change deleted the object, or began to.
func (e edit) deletes() bool {
	return e.last.Deleted || diagnose.Metadata(diagnose.Ref{}, store.KV{Value: e.last.Value}).GetDeletionTimestamp() != nil
}

// editsOf sums a burst up by object, in the order in which they are reverted.
func editsOf(burst, all []history.Change) (edits []edit) {
	for _, c := range burst {
		if i := slices.IndexFunc(edits, func(e edit) bool { return e.first.Key == c.Key }); i >= 0 {
			edits[i].last = c
		} else if !isRecord(c.Key) {
			edits = append(edits, edit{first: c, last: c})
		}
	}
	end := burst[len(burst)-1].Revision
	created := slices.DeleteFunc(slices.Clone(all), func(c history.Change) bool { return !c.Created || c.Revision <= end })
	for i, e := range edits {
		edits[i].createdLater = created
		if later := slices.IndexFunc(all, func(c history.Change) bool { return c.Key == e.last.Key && c.Revision > e.last.Revision }); later >= 0 {
			edits[i].laterBy = all[later].By
		}
		for _, c := range all {
			if c.Key == e.first.Key && c.Revision < e.first.Revision {
				edits[i].earlier = c.Revision
			}
		}
	}
	slices.Reverse(edits)
	return edits
}

// undoChanges reverts a burst in one transaction. all are the changes of all users.
func (s *session) undoChanges(ctx context.Context, base string, burst, all []history.Change, dryRun bool) (*releaseapi.Result, error) {
	last := burst[len(burst)-1].Revision
	result := &releaseapi.Result{Base: last.String(), Summary: "Revert your last change, of " + last.Time().UTC().Format(time.RFC3339) + "."}
	if !dryRun && base != result.Base {
		return nil, fmt.Errorf("you made another change since the plan; %w", errOutdated)
	}
	err := s.transact(ctx, dryRun, func(ctx context.Context) error {
		var problems manifest.Problems
		for _, e := range editsOf(burst, all) {
			switch change, err := s.undoEdit(ctx, e, dryRun); {
			case aborts(ctx, err):
				return err
			case err != nil:
				ref := refOf(e.last)
				problems = append(problems, manifest.Problem{Ref: releaseapi.Ref{Kind: ref.Kind, Name: ref.Name}, Err: err})
			case change != nil:
				result.Changes = append(result.Changes, *change)
			}
		}
		for _, o := range s.reverted {
			s.warnOfMissingConfig(ctx, o, result.Changes)
		}
		return problems.Err()
	})
	result.UpToDate = !writes(result.Changes)
	return result, err
}

func writes(changes []releaseapi.Change) bool {
	return slices.ContainsFunc(changes, func(c releaseapi.Change) bool { return c.Action != releaseapi.Unchanged && c.Action != releaseapi.Keep })
}

// transact runs collect in a transaction of the user, or without one for a dry run.
func (s *session) transact(ctx context.Context, dryRun bool, collect func(context.Context) error) error {
	if dryRun {
		return collect(ctx)
	}
	return s.API.Transact(ctx, s.user.GetName(), collect)
}

// undoEdit reverts what a burst did to one object. The change is nil if there is nothing to do.
func (s *session) undoEdit(ctx context.Context, e edit, dryRun bool) (*releaseapi.Change, error) {
	if e.first.Created {
		return s.undoCreation(ctx, e, dryRun)
	}
	before := store.KV{Key: e.first.Key, Value: e.first.Before}
	if len(before.Value) == 0 {
		var err error
		if before, err = s.secretBefore(ctx, e); err != nil {
			return nil, err
		}
	}
	old, err := readVersion(before)
	if err != nil {
		return nil, err
	}
	resource, err := s.resourceOf(ctx, old.Object)
	if err != nil {
		return nil, err
	}
	client := s.objects(resource, old.Ref())
	live, err := lookUp(ctx, client, old.GetName())
	switch {
	case err != nil:
		return nil, err
	case live != nil && live.GetDeletionTimestamp() != nil && old.skipped() == "":
		return nil, refuse("the object is still being deleted: wait until it is gone")
	case e.deletes():
		return s.undoDeletion(ctx, e, old, live, dryRun)
	case live == nil || live.GetDeletionTimestamp() != nil:
		return nil, refuse("the object was deleted after the change")
	case old.Kind() == manifest.Secret && e.laterBy != "":
		return nil, e.errChangedSince(s.user.GetName())
	case old.Kind() == manifest.Secret && before.Mod >= e.first.Revision:
		return nil, refuse("the Secret was changed several times, and only its previous value is kept")
	}
	return s.revertFields(ctx, client, e, old, live, dryRun)
}

// secretBefore returns the version of a Secret that an edit replaced. If that version was not kept, an older one may be, even one of an earlier
// namespace of this name. Such a version is refused.
func (s *session) secretBefore(ctx context.Context, e edit) (store.KV, error) {
	namespaces, err := s.History.Namespaces(ctx)
	if err != nil {
		return store.KV{}, err
	}
	return s.keptSecret(ctx, e.first.Key, max(namespaces[s.namespace], e.earlier), e.last.Revision)
}

// revertFields restores the fields that an edit changed, and keeps later changes to other fields, such as an autoscaler's.
func (s *session) revertFields(ctx context.Context, client dynamic.ResourceInterface, e edit, old version, live *unstructured.Unstructured,
	dryRun bool) (*releaseapi.Change, error) {
	stored, err := live.MarshalJSON()
	if err != nil {
		return nil, err
	}
	edited := e.last.Value
	if old.Kind() == manifest.Secret {
		edited = stored
	}
	now, errNow := diagnose.Content(stored)
	after, errAfter := diagnose.Content(edited)
	patch, errPatch := mergePatch(after, old.Object.Object)
	since, errSince := mergePatch(after, now)
	if err := errors.Join(errNow, errAfter, errPatch, errSince); err != nil {
		return nil, refuse("the change cannot be read: %v", err)
	}
	if conflict, err := mergepatch.HasConflicts(patch, since); err != nil || conflict {
		return nil, e.errChangedSince(s.user.GetName())
	}
	change, err := patchObject(ctx, client, live, patch, dryRun)
	if err == nil && change.Restarts {
		s.reverted = append(s.reverted, old.Object)
		if data := dataOf(old.Object); data != "" {
			s.warnOfDowngrade(old.Ref(), data)
		}
	}
	return change, err
}

// patchObject applies a merge patch on the condition that the object is still as it was read.
func patchObject(ctx context.Context, client dynamic.ResourceInterface, live *unstructured.Unstructured, patch map[string]any,
	dryRun bool) (*releaseapi.Change, error) {
	conditional := &unstructured.Unstructured{Object: patch}
	conditional.SetResourceVersion(live.GetResourceVersion())
	data, err := json.Marshal(conditional.Object)
	if err != nil {
		return nil, err
	}
	options := metav1.PatchOptions{FieldManager: undoManager, DryRun: dryRunOption(dryRun)}
	patched, err := client.Patch(ctx, live.GetName(), types.MergePatchType, data, options)
	if err != nil {
		return nil, err
	}
	return new(manifest.Compare(live, patched)), nil
}

func (s *session) undoDeletion(ctx context.Context, e edit, old version, live *unstructured.Unstructured,
	dryRun bool) (*releaseapi.Change, error) {
	if why := old.skipped(); why != "" {
		s.warn(warning.Inherent, "%s is not restored: %s", old.Ref(), why)
		return nil, nil
	}
	if live != nil {
		s.warn(warning.Surprise, "%s exists again and stays as it is", old.Ref())
		return nil, nil
	}
	if err := s.checkSuccessors(ctx, old, e); err != nil {
		return nil, err
	}
	if err := s.prepare(ctx, &old); err != nil {
		return nil, err
	}
	if err := s.stopIfFinished(ctx, &old, e.first.Revision-1); err != nil {
		return nil, err
	}
	s.reverted = append(s.reverted, old.Object)
	return &releaseapi.Change{Ref: old.Ref(), Action: releaseapi.Create}, s.recreate(ctx, old, dryRun)
}

func (s *session) undoCreation(ctx context.Context, e edit, dryRun bool) (*releaseapi.Change, error) {
	created := version{Object: manifest.Object{Unstructured: &unstructured.Unstructured{}}}
	if len(e.first.Value) == 0 {
		created.SetAPIVersion("v1")
		created.SetKind(manifest.Secret.Kind)
		created.SetName(refOf(e.first).Name)
	} else {
		var err error
		if created, err = readVersion(store.KV{Key: e.first.Key, Value: e.first.Value}); err != nil {
			return nil, err
		}
	}
	resource, err := s.resourceOf(ctx, created.Object)
	if err != nil {
		return nil, err
	}
	client := s.objects(resource, created.Ref())
	live, err := lookUp(ctx, client, created.GetName())
	if live == nil || created.uid != "" && live.GetUID() != created.uid {
		return nil, err
	}
	if e.laterBy != "" && !strings.HasPrefix(e.laterBy, "system:serviceaccount:kube-system:") { // an autoscaler does not count
		return nil, e.errChangedSince(s.user.GetName())
	}
	if created.Kind() == manifest.Claim {
		return &releaseapi.Change{Ref: created.Ref(), Action: releaseapi.Keep}, nil
	}
	if err := s.orphanClaims(ctx, live, dryRun); err != nil {
		return nil, err
	}
	return &releaseapi.Change{Ref: created.Ref(), Action: releaseapi.Delete}, deleteObject(ctx, client, live, dryRun)
}

// mergePatch returns the JSON merge patch between two contents.
func mergePatch(from, to map[string]any) (patch map[string]any, err error) {
	a, errA := json.Marshal(from)
	b, errB := json.Marshal(to)
	if err := errors.Join(errA, errB); err != nil {
		return nil, err
	}
	data, err := jsonpatch.CreateMergePatch(a, b)
	if err != nil {
		return nil, err
	}
	err = utiljson.Unmarshal(data, &patch)
	return patch, err
}
