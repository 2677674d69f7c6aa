package release

import (
	"context"
	"fmt"
	"slices"

	batchv1 "k8s.io/api/batch/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/dynamic"

	"shoal/internal/rules/delivery"
	"shoal/internal/warning"
	"shoal/peer/wire/releaseapi"
	"shoal/peer/wire/releaseapi/manifest"
	"shoal/peer/wire/releaseapi/record"
)

// writer applies and deletes the objects of one revision. Its methods add to the transaction of their context, unless it is a dry run.
type writer struct {
	*session
	dryRun   bool
	revision int
	// owned is the inventory before the revision.
	owned record.Inventory
	// reverting leaves existing claims as they are: a claim cannot shrink.
	reverting bool
	// untouched is Request.Untouched.
	untouched []releaseapi.Ref
	// finished is that of the draft.
	finished []releaseapi.Ref
	// removesClaims lets the garbage collector delete the claims that a deleted object owns.
	removesClaims bool
	// handover is required by apply.
	handover *handover
	// deliveries stamps the manifests of a rollback. It is nil if they deliver no files.
	deliveries *delivery.Planner
}

// apply writes one manifest, and returns the change and the object's item for the inventory.
func (w writer) apply(ctx context.Context, o manifest.Object) (change releaseapi.Change, item record.Item, err error) {
	resource, err := w.resourceOf(ctx, o)
	if err != nil {
		return change, item, err
	}
	client := w.objects(resource, o.Ref())
	live, err := lookUp(ctx, client, o.GetName())
	if err != nil {
		return change, item, err
	}
	item, owned := w.owned.Find(manifest.KeyOf(o.Ref()))
	after := live
	switch {
	case live != nil && live.GetDeletionTimestamp() != nil:
		return change, item, refuse("the object is being deleted: wait until it is gone")
	case live != nil && w.reverting && o.Kind() == manifest.Claim:
		change, after, err = w.revertClaim(ctx, client, o, live)
	case live != nil && slices.Contains(w.untouched, o.Ref()):
		if item.Digest != record.Digest(o) { // the record would describe what does not run
			return change, item, refuse("it cannot be left as it is, because the release last applied another version of it: deploy it too")
		}
		change = manifest.Compare(live, live)
	case live != nil && o.Kind() == manifest.Job && owned:
		change, after, err = w.applyJob(ctx, client, o, live)
	case live != nil && hasStopMark(live):
		change, after, err = w.applyStopped(ctx, client, o, live)
	case slices.Contains(w.finished, o.Ref()):
		change, after, err = w.applyFinished(ctx, client, o, live)
	default:
		change, after, err = w.applyManifest(ctx, client, o, live)
	}
	if err != nil {
		return change, item, err
	}
	w.handover.note(live, after)
	if o.Kind() == manifest.CronJob && change.Action == releaseapi.Update {
		if err := w.dropStuckRuns(ctx, manifest.Object{Unstructured: after}); err != nil {
			return change, item, err
		}
	}
	if live == nil || !owned {
		item.Adopted = live != nil && !managed(live)
		if item.Adopted {
			w.warn(warning.Surprise, "%s already exists and becomes part of the release", o.Ref())
		}
	}
	item.Ref, item.Resource, item.UID, item.Digest = o.Ref(), resource.Resource, after.GetUID(), record.Digest(o)
	item.TTL, _ = manifest.JobTTL(o)
	item.Retired = false
	item.Down = false
	item.Done = o.Kind() == manifest.Job && hasCondition(after, batchv1.JobComplete)
	if change.Action != releaseapi.Unchanged {
		item.Written = w.revision
	}
	return change, item, nil
}

// applyManifest creates or updates an object. live is nil for a new one.
func (w writer) applyManifest(ctx context.Context, client dynamic.ResourceInterface, o manifest.Object,
	live *unstructured.Unstructured) (change releaseapi.Change, after *unstructured.Unstructured, err error) {
	if live != nil && o.Kind() == manifest.Deployment {
		return w.applyDeployment(ctx, client, o, live)
	}
	if after, err = serverSideApply(ctx, client, o, w.dryRun); err != nil {
		return change, nil, err
	}
	return manifest.Compare(live, after), after, nil
}

// serverSideApply takes over fields that others have changed: the manifests are what the user wants to run.
func serverSideApply(ctx context.Context, client dynamic.ResourceInterface, o manifest.Object, dryRun bool) (*unstructured.Unstructured, error) {
	data, err := o.MarshalJSON()
	if err != nil {
		return nil, err
	}
	return client.Patch(ctx, o.GetName(), types.ApplyPatchType, data, metav1.PatchOptions{
		FieldManager: releaseapi.FieldManager, Force: new(true), FieldValidation: metav1.FieldValidationStrict, DryRun: dryRunOption(dryRun),
	})
}

// validate has the API check a manifest as a new object. Validation and admission come before the check for an existing name.
func validate(ctx context.Context, client dynamic.ResourceInterface, o *unstructured.Unstructured) error {
	_, err := client.Create(ctx, o, metav1.CreateOptions{DryRun: dryRunOption(true), FieldValidation: metav1.FieldValidationStrict})
	if apierrors.IsAlreadyExists(err) {
		return nil
	}
	return err
}

// applyJob replaces a Job of the release that has failed or whose template changes, because a Job is immutable and runs once.
func (w writer) applyJob(ctx context.Context, client dynamic.ResourceInterface, o manifest.Object,
	live *unstructured.Unstructured) (change releaseapi.Change, after *unstructured.Unstructured, err error) {
	if !hasCondition(live, batchv1.JobFailed) && !hasCondition(live, batchv1.JobFailureTarget) {
		if after, err = serverSideApply(ctx, client, o, w.dryRun); err == nil {
			return manifest.Compare(live, after), after, nil
		} else if !apierrors.IsInvalid(err) {
			return change, nil, err
		}
		if !hasCondition(live, batchv1.JobComplete) {
			w.warn(warning.Downtime, "%s has not finished; it is stopped and replaced", o.Ref())
		}
	}
	change = releaseapi.Change{Ref: o.Ref(), Action: releaseapi.Replace}
	if err := deleteObject(ctx, client, live, w.dryRun); err != nil {
		return change, nil, err
	}
	if w.dryRun {
		return change, o.Unstructured, validate(ctx, client, o.Unstructured)
	}
	after, err = serverSideApply(ctx, client, o, false)
	return change, after, err
}

// applyDeployment also changes the strategy to Recreate. Server-side apply cannot: it keeps the defaulted rollingUpdate, which is invalid then.
func (w writer) applyDeployment(ctx context.Context, client dynamic.ResourceInterface, o manifest.Object,
	live *unstructured.Unstructured) (change releaseapi.Change, after *unstructured.Unstructured, err error) {
	if w.reverting && revertsToSecondWriter(o, manifest.Object{Unstructured: live}) {
		o.Unstructured = o.DeepCopy()
		if err := unstructured.SetNestedField(o.Object, map[string]any{"type": "Recreate"}, "spec", "strategy"); err != nil {
			return change, nil, err
		}
	}
	strategy, _, _ := unstructured.NestedMap(o.Object, "spec", "strategy")
	_, rolling, _ := unstructured.NestedMap(live.Object, "spec", "strategy", "rollingUpdate")
	switches := rolling && strategy["type"] == "Recreate" && strategy["rollingUpdate"] == nil
	if switches {
		patch := []byte(`{"spec":{"strategy":{"type":"Recreate","rollingUpdate":null}}}`)
		options := metav1.PatchOptions{FieldManager: releaseapi.FieldManager, DryRun: dryRunOption(w.dryRun)}
		if _, err := client.Patch(ctx, o.GetName(), types.MergePatchType, patch, options); err != nil {
			return change, nil, err
		}
	}
	if switches && w.dryRun { // the apply would not see the patch
		o.Unstructured = o.DeepCopy()
		unstructured.RemoveNestedField(o.Object, "spec", "strategy")
	}
	if after, err = serverSideApply(ctx, client, o, w.dryRun); err != nil {
		return change, nil, err
	}
	if switches {
		err = unstructured.SetNestedField(after.Object, map[string]any{"type": "Recreate"}, "spec", "strategy")
	}
	if switches && err == nil && !w.dryRun {
		err = dropPatchOwnership(ctx, client, after)
	}
	return manifest.Compare(live, after), after, err
}

// dropPatchOwnership leaves the apply as the only owner of the strategy. Otherwise a later manifest without a strategy would keep Recreate.
func dropPatchOwnership(ctx context.Context, client dynamic.ResourceInterface, object *unstructured.Unstructured) error {
	return setManagedFields(ctx, client, object.GetName(), slices.DeleteFunc(object.GetManagedFields(), func(entry metav1.ManagedFieldsEntry) bool {
		return entry.Manager == releaseapi.FieldManager && entry.Operation == metav1.ManagedFieldsOperationUpdate
	}))
}

func setManagedFields(ctx context.Context, client dynamic.ResourceInterface, name string, entries []metav1.ManagedFieldsEntry) error {
	patch := &unstructured.Unstructured{}
	patch.SetManagedFields(entries)
	data, err := patch.MarshalJSON()
	if err == nil {
		_, err = client.Patch(ctx, name, types.MergePatchType, data, metav1.PatchOptions{})
	}
	return err
}

// remove deletes an item's object. It reports false if the object is gone already, or if somebody else has created another under that name.
func (w writer) remove(ctx context.Context, item record.Item) (bool, error) {
	client := w.objects(resourceOfItem(item), item.Ref)
	live, err := lookUp(ctx, client, item.Name)
	if live == nil || live.GetDeletionTimestamp() != nil || isForeign(live, item) {
		return false, err
	}
	if !w.removesClaims {
		if err := w.orphanClaims(ctx, live, w.dryRun); err != nil {
			return false, err
		}
	}
	if err := deleteObject(ctx, client, live, w.dryRun); apierrors.IsNotFound(err) { // the last revision has just been pruned
		return false, nil
	} else if err != nil {
		return false, fmt.Errorf("cannot delete it: %w", err)
	}
	return true, nil
}

// deleteObject names the propagation policy, because the default for Jobs would orphan their pods.
func deleteObject(ctx context.Context, client dynamic.ResourceInterface, live *unstructured.Unstructured, dryRun bool) error {
	return client.Delete(ctx, live.GetName(), metav1.DeleteOptions{
		Preconditions: metav1.NewUIDPreconditions(string(live.GetUID())), PropagationPolicy: new(metav1.DeletePropagationBackground),
		DryRun: dryRunOption(dryRun),
	})
}

// isForeign reports whether somebody else has created an object under the name of an item.
func isForeign(live *unstructured.Unstructured, item record.Item) bool {
	return live.GetUID() != item.UID && !managed(live)
}

// managed reports whether a release has applied fields of an object.
func managed(live *unstructured.Unstructured) bool {
	return slices.ContainsFunc(live.GetManagedFields(), func(e metav1.ManagedFieldsEntry) bool { return e.Manager == releaseapi.FieldManager })
}

func hasCondition(job *unstructured.Unstructured, condition batchv1.JobConditionType) bool {
	conditions, _, _ := unstructured.NestedSlice(job.Object, "status", "conditions")
	return slices.ContainsFunc(conditions, func(c any) bool {
		fields, _ := c.(map[string]any)
		return fields["type"] == string(condition) && fields["status"] == "True"
	})
}
