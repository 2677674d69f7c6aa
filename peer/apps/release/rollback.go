package release

import (
	"context"
	"errors"
	"slices"

	"shoal/internal/warning"
	"shoal/peer/wire/releaseapi"
	"shoal/peer/wire/releaseapi/manifest"
	"shoal/peer/wire/releaseapi/record"
)

// rollBack applies the good revision and stores r, in one transaction. It acts as the sender of the failed revision: as the sender of the good
// one, it would let anybody who can commit a broken release restore what an administrator once applied.
func (f *follower) rollBack(ctx context.Context, r record.Record) error {
	good, err := f.readRecord(ctx, r.Namespace, record.SecretName(r.Name, r.Good.Revision))
	if err != nil {
		return err
	}
	if good == nil || good.Pointer() != r.Good {
		return manifest.Problems{{Err: errors.New("its record was deleted")}}
	}
	objects, err := good.Manifests()
	if err != nil {
		return manifest.Problems{{Err: err}}
	}
	s, err := f.asSender(ctx, &r)
	if err != nil {
		return err
	}
	deliveries, err := s.planDeliveries(ctx, true, slices.DeleteFunc(slices.Clone(objects), func(o manifest.Object) bool {
		item, owned := r.Inventory.Find(manifest.KeyOf(o.Ref()))
		stays := o.Kind() == manifest.Job || slices.Contains(r.NoRollbackFor, o.Ref()) || owned && item.Written <= good.Revision
		return stays && o.Kind() != manifest.Claim
	}))
	if err != nil {
		return err
	}
	return f.API.Transact(ctx, releaseapi.ControllerName, func(ctx context.Context) (err error) {
		w := writer{session: s, revision: good.Revision, owned: r.Inventory, reverting: true, handover: &handover{}, deliveries: deliveries}
		if r.Inventory, err = w.revert(ctx, objects, good.Objects, r.Spec); err != nil {
			return err
		}
		if err := s.rollBackVariables(ctx, &r, good); err != nil {
			return err
		}
		r.Reverted, r.Warnings = true, s.warnings
		return f.updateRecord(ctx, &r)
	})
}

// changed reports whether a revision after the good one has written an item.
func (w writer) changed(item record.Item) bool { return item.Written > w.revision }

// revert applies the objects of the good revision that later revisions have changed, and deletes what those have added. It returns the inventory.
func (w writer) revert(ctx context.Context, objects []manifest.Object, refs []releaseapi.Ref, failed record.Spec) (record.Inventory, error) {
	_, added := w.owned.Split(slices.Concat(refs, failed.NoRollbackFor))
	inventory, _ := w.owned.Split(failed.NoRollbackFor)
	var problems manifest.Problems
	for _, o := range objects {
		item, owned := w.owned.Find(manifest.KeyOf(o.Ref()))
		// The failed revision did not apply a workload that it had dropped, so that one may have been stopped by hand.
		intact := owned && !w.changed(item) && item.Digest == record.Digest(o) && (!keepsRunning(o.Ref()) || slices.Contains(failed.Objects, o.Ref()))
		switch item.Retired = false; {
		case slices.Contains(failed.NoRollbackFor, o.Ref()), o.Kind() == manifest.Job && !owned:
		case o.Kind() == manifest.Job && w.changed(item):
			item.Adopted = false
			added = append(added, item)
		case o.Kind() == manifest.Job, intact:
			inventory = append(inventory, item)
		default:
			item, err := w.reapply(ctx, o)
			if aborts(ctx, err) {
				return nil, err
			} else if err != nil {
				problems.Add(o, err)
			}
			inventory = append(inventory, item)
		}
	}
	if len(problems) > 0 {
		return nil, problems
	}
	staying := slices.DeleteFunc(slices.Clone(added), func(item record.Item) bool { return !item.Adopted || isClaim(item) || item.Retired })
	kept, _ := w.owned.Split(failed.NoRollbackFor)
	if err := w.checkStaying(ctx, slices.Concat(staying, kept)); err != nil {
		return nil, err
	}
	for _, item := range staying {
		if w.changed(item) {
			w.warn(warning.Surprise, "%s existed before the release took it over, so it was neither deleted nor reverted", item.Ref)
		}
	}
	if _, err := w.stopFormerWriters(ctx); err != nil {
		return nil, err
	}
	remaining, err := w.prune(ctx, slices.DeleteFunc(added, func(item record.Item) bool { return slices.Contains(staying, item) }))
	return append(inventory, remaining...), err
}

// reapply writes one manifest of the good revision.
func (w writer) reapply(ctx context.Context, o manifest.Object) (record.Item, error) {
	manifest.WaiveJobs(o, func(name string) bool {
		job, found := w.owned.Find(manifest.Key{GroupKind: manifest.Job, Name: name})
		return found && !w.changed(job) && job.TTL == 0
	})
	digest := record.Digest(o) // a later release of other services sends the good revision's manifest as untouched
	if w.deliveries != nil {
		o.Unstructured = o.DeepCopy()
		if err := w.deliveries.Stamp(o.Unstructured); err != nil {
			return record.Item{}, err
		}
	}
	before, _ := w.owned.Find(manifest.KeyOf(o.Ref()))
	staysExited := before.Exited && w.changed(before)
	if staysExited {
		if err := w.stopExited(ctx, o); err != nil {
			return before, err
		}
	}
	change, item, err := w.apply(ctx, o)
	item.Digest, item.Exited, item.Down = digest, false, before.Down && w.changed(before) && !change.Restarts
	switch data := dataOf(o); {
	case err != nil:
	case change.Action == releaseapi.Create:
		w.warn(warning.Surprise, "%s had been deleted, and the rollback created it again", o.Ref())
	case change.Restarts && data != "" && !staysExited:
		w.warn(warning.Inherent, "%s runs its previous version again, on what the failed version left in %s", o.Ref(), data)
	}
	item.Written = w.revision
	return item, err
}

// checkStaying refuses a rollback that would start a workload beside its successor, which the rollback may not stop.
func (w writer) checkStaying(ctx context.Context, staying record.Inventory) error {
	for _, item := range staying {
		if reason, err := w.replacedBy(ctx, item); err != nil {
			return err
		} else if reason != "" {
			return manifest.Problems{{Ref: item.Ref, Err: errors.New("a rollback leaves it running, but " + reason)}}
		}
	}
	return nil
}
