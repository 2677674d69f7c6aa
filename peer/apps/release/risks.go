package release

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"

	"shoal/internal/warning"
	"shoal/internal/writers"
	"shoal/peer/apps/release/health"
	"shoal/peer/wire/releaseapi"
	"shoal/peer/wire/releaseapi/manifest"
	"shoal/peer/wire/releaseapi/record"
)

// warnOfRisks names what a rollback or an undo cannot revert.
func (b *batch) warnOfRisks(ctx context.Context, d *draft, h record.History) error {
	if head := h.Head(); head != nil && !head.State.Final() {
		b.warn(warning.Surprise, "revision %d by %s is still in progress, and this one supersedes it", head.Revision, head.Sender.Username)
	}
	if d.storeVariables != nil { // no version changes
		return nil
	}
	good := h.At(h.Good())
	var written []writers.Target
	if d.reverting {
		written = presentTargets(h)
		b.warnOfUnmountedClaims(d, written)
	}
	for _, o := range d.Objects {
		change := b.changeOf(o.Ref())
		action, restarts := change.Action, change.Restarts
		item, _ := b.owned.Find(manifest.KeyOf(o.Ref()))
		data := dataOf(o)
		switch {
		case d.reverting && o.Kind() == manifest.Claim && action == releaseapi.Create:
			if err := b.acceptEmpty(o.Ref(), "was deleted, and starts empty"); err != nil {
				return err
			}
		case d.reverting && data != "" && (restarts || action == releaseapi.Create) && !slices.Contains(d.finished, o.Ref()):
			untouched := func(t writers.Target) bool { return !slices.ContainsFunc(written, t.Overlaps) }
			if shared := slices.DeleteFunc(manifest.HoldingsOf(o).Targets, untouched); len(shared) > 0 {
				b.warnOfDowngrade(o.Ref(), describeData(shared))
			}
		case d.reverting || d.NoRollback || good == nil || slices.Contains(d.NoRollbackFor, o.Ref()):
		case o.Kind() == manifest.Job && (action == releaseapi.Create || action == releaseapi.Replace):
			b.warn(warning.Inherent, "a rollback does not undo what %s does; if the previous version cannot run after it, use --no-rollback", o.Ref())
		case data != "" && slices.Contains(good.Objects, o.Ref()) && (restarts || item.Written > good.Revision):
			b.warn(warning.Inherent, "a rollback returns %s to its previous version, but not the data in %s; if the new version migrates that data, "+
				"use --no-rollback-for %s", o.Ref(), data, o.GetName())
		}
		if d.reverting && action != releaseapi.Unchanged {
			b.warnOfMissingConfig(ctx, o, b.changes)
		}
	}
	return nil
}

// presentTargets returns what the long-running workloads of the applied revision write to.
func presentTargets(h record.History) (targets []writers.Target) {
	current := h.Current()
	if current == nil {
		return nil
	}
	objects, _ := current.Manifests() // an unreadable record has nothing to warn of
	for _, o := range objects {
		if o.Kind() != manifest.Job && o.Kind() != manifest.CronJob {
			targets = append(targets, manifest.HoldingsOf(o).Targets...)
		}
	}
	return targets
}

// warnOfUnmountedClaims names the claims whose data an undo puts out of sight.
func (b *batch) warnOfUnmountedClaims(d *draft, written []writers.Target) {
	known := map[string]bool{"": true}
	for _, o := range d.Objects {
		for _, target := range manifest.HoldingsOf(o).Targets {
			known[target.Claim] = true
		}
	}
	for _, target := range written {
		if !known[target.Claim] {
			known[target.Claim] = true
			b.warn(warning.Surprise, "the earlier revision does not write to %s: its data stays there, and a second `peer undo` mounts it again",
				target)
		}
	}
}

func (s *session) warnOfDowngrade(ref releaseapi.Ref, data string) {
	s.warn(warning.Inherent, "%s returns to an earlier version, which may not be able to read what the present one wrote to %s", ref, data)
}

func (b *batch) changeOf(ref releaseapi.Ref) *releaseapi.Change {
	if i := slices.IndexFunc(b.changes, func(c releaseapi.Change) bool { return c.Ref == ref }); i >= 0 {
		return &b.changes[i]
	}
	return &releaseapi.Change{}
}

// dataOf names a volume that a long-running workload writes to; "" if there is none.
func dataOf(o manifest.Object) string {
	targets := manifest.HoldingsOf(o).Targets
	if len(targets) == 0 || o.Kind() == manifest.Job || o.Kind() == manifest.CronJob {
		return ""
	}
	return describeData(targets)
}

// describeData prefers a claim to a path on the node.
func describeData(targets []writers.Target) string {
	return targets[max(0, slices.IndexFunc(targets, func(t writers.Target) bool { return t.Claim != "" }))].String()
}

// checkNoRollbackFor refuses a name that would protect nothing.
func (d *draft) checkNoRollbackFor() error {
	for _, ref := range d.NoRollbackFor {
		if !slices.ContainsFunc(d.Objects, func(o manifest.Object) bool { return o.Ref() == ref && keepsRunning(o.Ref()) }) {
			return refuse("noRollbackFor: %s is not a Deployment, StatefulSet or DaemonSet of the release", ref)
		}
	}
	return nil
}

func keepsRunning(ref releaseapi.Ref) bool {
	kind := manifest.KeyOf(ref).GroupKind
	return kind == manifest.Deployment || kind == manifest.StatefulSet || kind == manifest.DaemonSet
}

// excuseUnready marks the workloads that are down although they are as in the good revision. A rollback would not repair them, so they do not
// decide about the new revision. A workload whose Secret or ConfigMap changes counts as changed.
func (b *batch) excuseUnready(ctx context.Context, d *draft, h record.History) error {
	good := h.Good().Revision
	changed := func(key manifest.Key) bool {
		item, found := b.inventory.Find(key)
		return found && item.Written > good
	}
	failed, err := b.noteExits(ctx, d, good)
	if err != nil {
		return err
	}
	unchanged, _ := b.inventory.Split(failed)
	for _, o := range d.Objects {
		if key := manifest.KeyOf(o.Ref()); keepsRunning(o.Ref()) && !changed(key) && good > 0 {
			item, _ := b.inventory.Find(key)
			if !slices.ContainsFunc(slices.Collect(maps.Keys(manifest.ConfigOf(manifest.PodSpec(o)))), changed) {
				unchanged = append(unchanged, item)
			}
		}
	}
	unready, err := b.unready(ctx, h.Head(), unchanged)
	for i := range b.inventory {
		if cause, down := unready[b.inventory[i].Ref]; down {
			b.inventory[i].Down = true
			b.warn(warning.Failed, "%s is unchanged and already not ready, so the release does not wait for it: %s", b.inventory[i].Ref, cause)
		}
	}
	return err
}

// unready returns the cause for each workload among the items that is not ready.
func (s *Service) unready(ctx context.Context, r *record.Record, items record.Inventory) (map[releaseapi.Ref]string, error) {
	if len(items) == 0 {
		return nil, nil
	}
	snapshot, err := s.snapshot(ctx, r, items)
	if err != nil {
		return nil, err
	}
	causes := map[releaseapi.Ref]string{}
	for _, item := range items {
		verdict := (&health.Judge{Since: s.Now()}).Check(record.Inventory{item}, snapshot, s.Now())
		if failure := cmp.Or(verdict.Failure, verdict.Suspect); failure != nil {
			causes[item.Ref] = failure.Message
		}
	}
	return causes, nil
}

// stillDown names the excused workloads that are not ready at the end of a revision, and adds their causes to its warnings.
func (s *Service) stillDown(ctx context.Context, r *record.Record) (string, error) {
	items := excused(r)
	causes, err := s.unready(ctx, r, items)
	var names []string
	for _, item := range items {
		if cause, down := causes[item.Ref]; down {
			names = append(names, item.String())
			r.Warnings = append(r.Warnings, warning.Failed.Textf("not ready: %s: %s", item.Ref, cause))
		}
	}
	return strings.Join(names, ", "), err
}

func excused(r *record.Record) record.Inventory {
	return slices.DeleteFunc(slices.Clone(r.Inventory), func(item record.Item) bool { return !item.Down })
}
