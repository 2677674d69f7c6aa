package release

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"time"

	jsonpatch "gopkg.in/evanphx/json-patch.v4"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/types"

	"shoal/consensus/store"
	"shoal/peer/diagnose"
	"shoal/peer/ops/release/manifest"
	"shoal/peer/ops/release/releaseapi"
	"shoal/peer/state/feed"
	"shoal/peer/state/history"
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
type edit struct{ first, last history.Change }

// deletes reports whether the last change deleted the object, or began to.
func (e edit) deletes() bool {
	return e.last.Deleted || diagnose.Metadata(diagnose.Ref{}, store.KV{Value: e.last.Value}).GetDeletionTimestamp() != nil
}

// editsOf sums a burst up by object, in the order in which they are reverted.
func editsOf(burst []history.Change) (edits []edit) {
	for _, c := range burst {
		if i := slices.IndexFunc(edits, func(e edit) bool { return e.first.Key == c.Key }); i >= 0 {
			edits[i].last = c
		} else if !isRecord(c.Key) {
			edits = append(edits, edit{c, c})
		}
	}
	slices.Reverse(edits)
	return edits
}

// undoChanges reverts a burst in one transaction. all are the changes of all users.
func (s *session) undoChanges(ctx context.Context, request releaseapi.UndoRequest, burst, all []history.Change, dryRun bool) (*releaseapi.Result, error) {
	last := burst[len(burst)-1].Revision
	result := &releaseapi.Result{
		Base: last.String(), Summary: fmt.Sprintf("Revert your last change in namespace %s, of %s.", s.namespace, last.Time().UTC().Format(time.RFC3339)),
	}
	if !dryRun && request.Base != result.Base {
		return nil, fmt.Errorf("you made another change since the plan; %w", errOutdated)
	}
	err := s.transact(ctx, dryRun, func(ctx context.Context) error {
		var problems manifest.Problems
		for _, e := range editsOf(burst) {
			ref := refOf(e.last)
			var change *releaseapi.Change
			var err error
			if i := slices.IndexFunc(all, func(c history.Change) bool { return c.Key == e.last.Key && c.Revision > e.last.Revision }); i >= 0 {
				err = refuse("%s changed it after you", all[i].By)
			} else {
				change, err = s.undoEdit(ctx, e, dryRun)
			}
			if aborts(ctx, err) {
				return err
			} else if err != nil {
				problems = append(problems, manifest.Problem{Ref: releaseapi.Ref{Kind: ref.Kind, Name: ref.Name}, Err: err})
			} else if change != nil {
				result.Changes = append(result.Changes, *change)
			}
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
		if before, err = s.keptSecret(ctx, before.Key, 0, e.last.Revision); err != nil {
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
	case live == nil || live.GetDeletionTimestamp() != nil || e.deletes():
		return s.undoDeletion(ctx, old, live, dryRun)
	case old.Kind() == manifest.Secret && before.Mod >= e.first.Revision:
		return nil, refuse("the Secret was changed several times, and only its previous value is kept")
	}
	after := live.Object
	if old.Kind() == manifest.Secret {
		after = secretContent(live)
	} else if after, err = diagnose.Content(e.last.Value); err != nil {
		return nil, err
	}
	patch, err := mergePatch(after, old.Object.Object)
	if err != nil || reflect.DeepEqual(after, old.Object.Object) {
		return nil, err
	}
	patched, err := client.Patch(ctx, old.GetName(), types.MergePatchType, patch, metav1.PatchOptions{FieldManager: undoManager, DryRun: dryRunOption(dryRun)})
	if err != nil {
		return nil, err
	}
	return new(manifest.Compare(live, patched)), nil
}

func (s *session) undoDeletion(ctx context.Context, old version, live *unstructured.Unstructured, dryRun bool) (*releaseapi.Change, error) {
	if why := old.skipped(); why != "" {
		s.warn("%s is not restored: %s", old.Ref(), why)
		return nil, nil
	}
	if live != nil {
		s.warn("%s exists again and stays as it is", old.Ref())
		return nil, nil
	}
	if err := s.prepare(ctx, &old); err != nil {
		return nil, err
	}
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
	if created.Kind() == manifest.Claim {
		return &releaseapi.Change{Ref: created.Ref(), Action: releaseapi.Keep}, nil
	}
	return &releaseapi.Change{Ref: created.Ref(), Action: releaseapi.Delete}, deleteObject(ctx, client, live, dryRun)
}

// secretContent is diagnose.Content for a Secret from the API.
func secretContent(live *unstructured.Unstructured) map[string]any {
	data, _ := live.MarshalJSON()        // it was JSON
	content, _ := diagnose.Content(data) // as above
	return content
}

func mergePatch(from, to map[string]any) ([]byte, error) {
	a, errA := json.Marshal(from)
	b, errB := json.Marshal(to)
	if err := errors.Join(errA, errB); err != nil {
		return nil, err
	}
	return jsonpatch.CreateMergePatch(a, b)
}
