package release

import (
	"context"
	"errors"
	"fmt"
	"slices"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"shoal/internal/warning"
	"shoal/peer/wire/releaseapi"
	"shoal/peer/wire/releaseapi/manifest"
	"shoal/peer/wire/releaseapi/record"
)

// batch gathers the outcome of all objects of a draft. It goes on after a problem, so that the user learns of all at once.
type batch struct {
	writer
	changes   []releaseapi.Change
	inventory record.Inventory
	problems  manifest.Problems
	// removal is set if the draft removes the release. stopping becomes the record's.
	removal  removal
	stopping []types.UID
}

// applyAll applies the manifests of a draft. It returns only errors that abort the attempt.
func (b *batch) applyAll(ctx context.Context, d *draft, owners map[manifest.Key]string, cluster clusterPlan) error {
	for _, o := range d.Objects {
		change, item := releaseapi.Change{Ref: o.Ref(), Action: releaseapi.Create}, record.Item{Ref: o.Ref()}
		var err error
		switch owner := owners[manifest.KeyOf(o.Ref())]; {
		case owner != "":
			err = refuse("the object belongs to release %s: remove it there first", owner)
		case cluster.createsNamespace:
			err = b.validateElsewhere(ctx, o)
		default:
			var applied releaseapi.Change
			if applied, item, err = b.apply(ctx, o); err == nil {
				change = applied
			}
		}
		switch {
		case aborts(ctx, err):
			return err
		case err == nil:
		case b.dryRun && b.needsEarlierWrite(o, err, cluster):
			b.warn(warning.Incomplete, "%s depends on another object of the release, so only the commit can check it", o.Ref())
			item.Ref = o.Ref()
			if item.UID != "" {
				change.Action = releaseapi.Update
			}
		default:
			b.problems.Add(o, b.withRemedy(o, err))
			continue
		}
		b.changes, b.inventory = append(b.changes, change), append(b.inventory, item)
	}
	return nil
}

// otherOwners maps objects to the other releases of the namespace that own them. What a release merely keeps is free.
func otherOwners(all map[string]record.History, release string) map[manifest.Key]string {
	owners := map[manifest.Key]string{}
	for name, h := range all {
		if head := h.Head(); head != nil && name != release {
			for _, item := range head.Inventory {
				if !isClaim(item) && !isConfig(item) || !item.Retired {
					owners[item.Key()] = name
				}
			}
		}
	}
	return owners
}

func isClaim(item record.Item) bool { return item.Key().GroupKind == manifest.Claim }

// validateElsewhere checks an object for a namespace that does not exist yet, by a dry run in the namespace default. Only validation errors
// count, because that namespace has other policies and quotas.
func (b *batch) validateElsewhere(ctx context.Context, o manifest.Object) error {
	resource, err := b.resourceOf(ctx, o)
	if err != nil {
		return err
	}
	if !b.may(ctx, "patch", resource.GroupResource(), b.namespace, o.GetName()) {
		return apierrors.NewForbidden(resource.GroupResource(), o.GetName(),
			fmt.Errorf("user %q cannot patch this resource in namespace %q", b.user.GetName(), b.namespace))
	}
	moved, warnings := o.DeepCopy(), b.warnings
	moved.SetNamespace(metav1.NamespaceDefault)
	err = validate(ctx, b.client.Resource(resource).Namespace(metav1.NamespaceDefault), moved)
	b.warnings = warnings
	if apierrors.IsBadRequest(err) || apierrors.IsInvalid(err) && !deniedByPolicy(err) {
		return err
	}
	return nil
}

// deniedByPolicy tells a policy's or a webhook's refusal from validation, which names fields.
func deniedByPolicy(err error) bool {
	var status apierrors.APIStatus
	return errors.As(err, &status) && (status.Status().Details == nil ||
		!slices.ContainsFunc(status.Status().Details.Causes, func(cause metav1.StatusCause) bool { return cause.Field != "" }))
}

// needsEarlierWrite reports whether a dry run failed only because it does not see the other writes of the release.
func (b *batch) needsEarlierWrite(o manifest.Object, err error, cluster clusterPlan) bool {
	if cluster.defines(o) {
		return !apierrors.IsForbidden(err)
	}
	role := manifest.Key{GroupKind: manifest.Role, Name: o.Text("roleRef", "name")}
	return o.Kind() == manifest.RoleBinding && o.Text("roleRef", "kind") == manifest.Role.Kind && apierrors.IsNotFound(err) &&
		creates(b.changes, role)
}

func creates(changes []releaseapi.Change, key manifest.Key) bool {
	return slices.ContainsFunc(changes, func(c releaseapi.Change) bool { return c.Action == releaseapi.Create && manifest.KeyOf(c.Ref) == key })
}

func (b *batch) withRemedy(o manifest.Object, err error) error {
	account := manifest.Key{GroupKind: manifest.ServiceAccount, Name: o.Text("spec", "serviceAccountName")}
	if o.Kind() == manifest.Pod && apierrors.IsForbidden(err) && creates(b.changes, account) {
		return fmt.Errorf("%w; admission does not see a ServiceAccount of the same transaction, so use a Job or a Deployment", err)
	}
	return err
}

// retire handles the objects that the release owns and the draft lacks. A removal deletes them now, and so does a draft in which another
// workload replaces them. Otherwise they are pruned when the revision is good, and a dry run checks now that the user may delete them.
func (b *batch) retire(ctx context.Context, d *draft, owners map[manifest.Key]string) (err error) {
	refs := make([]releaseapi.Ref, len(d.Objects))
	for i, o := range d.Objects {
		refs[i] = o.Ref()
	}
	_, left := b.owned.Split(refs)
	var inUse map[manifest.Key]bool
	if !d.Remove {
		if inUse, err = b.configInUse(ctx, left); err != nil {
			return err
		}
	}
	for _, item := range slices.Backward(left) {
		switch item.Down = false; {
		case owners[item.Key()] != "": // a kept object that another release has taken over
			if d.Remove {
				b.listKept(item, "it belongs to release "+owners[item.Key()])
			}
		case isClaim(item):
			err = b.retireClaim(ctx, d, item)
		case inUse[item.Key()]:
			b.keep(item, !item.Retired, "`rollout undo` needs it")
		case !d.Remove && slices.Contains(d.abandoned, item.Ref):
			err = b.retireObject(ctx, item, true)
			b.changeOf(item.Ref).Reason = "it has not finished"
		default:
			err = b.retireObject(ctx, item, d.Remove)
		}
		if aborts(ctx, err) {
			return err
		} else if err != nil {
			b.problems = append(b.problems, manifest.Problem{Ref: item.Ref, Err: err})
			err = nil
		}
	}
	return nil
}

func (b *batch) listKept(item record.Item, reason string) {
	b.changes = append(b.changes, releaseapi.Change{Ref: item.Ref, Action: releaseapi.Keep, Reason: reason})
}

func (b *batch) keep(item record.Item, listed bool, reason string) {
	if listed {
		b.listKept(item, reason)
	}
	item.Retired = true
	b.inventory = append(b.inventory, item)
}

func (b *batch) retireClaim(ctx context.Context, d *draft, item record.Item) error {
	if !d.RemoveClaims {
		b.keep(item, d.Remove || !item.Retired, "")
		return nil
	}
	claim, err := b.claimNamed(ctx, item.Name)
	if claim == nil {
		return err
	}
	if reason := b.removal.keeps(d.Request, claim); reason != "" {
		b.keep(item, true, reason)
		return nil
	}
	b.stopping = append(b.stopping, claim.UID)
	return b.retireObject(ctx, item, true)
}

// retireObject deletes an object at once if that is asked for or if the object is replaced, and otherwise plans its pruning.
func (b *batch) retireObject(ctx context.Context, item record.Item, atOnce bool) error {
	reason, err := b.replacedBy(ctx, item)
	if reason == "" && err == nil {
		reason, err = b.portTakenOver(ctx, item)
	}
	if err != nil {
		return err
	}
	change := releaseapi.Change{Ref: item.Ref, Action: releaseapi.Delete, Reason: reason, Downtime: reason != ""}
	remover := b.writer
	if !atOnce && reason == "" {
		change.Action = releaseapi.Prune
		remover.dryRun = true
	}
	removed, err := remover.remove(ctx, item)
	if err != nil {
		return err
	}
	if !removed {
		return b.listForeign(ctx, item)
	}
	b.changes = append(b.changes, change)
	if change.Action == releaseapi.Prune {
		b.inventory = append(b.inventory, item)
	}
	return nil
}

// listForeign lists an object that stays because somebody else has created it under the name of an item.
func (b *batch) listForeign(ctx context.Context, item record.Item) error {
	live, err := lookUp(ctx, b.objects(resourceOfItem(item), item.Ref), item.Name)
	if live != nil && live.GetDeletionTimestamp() == nil && isForeign(live, item) {
		b.listKept(item, "it was re-created outside the release: `peer delete` deletes it")
	}
	return err
}

// upToDate reports whether a new revision would equal the latest one.
func (b *batch) upToDate(d *draft, head *record.Record) bool {
	pending := head != nil && head.State == releaseapi.Progressing
	changes := slices.DeleteFunc(slices.Clone(b.changes), func(c releaseapi.Change) bool {
		item, _ := b.owned.Find(manifest.KeyOf(c.Ref))
		return c.Action == releaseapi.Prune && (pending || item.Retired && isConfig(item)) // its last ReplicaSet is gone; the next revision prunes it
	})
	switch {
	case head == nil || writes(changes):
		return false
	case d.Remove:
		return head.State == releaseapi.Removed && !d.RemoveClaims
	case head.State != releaseapi.Good && (!pending || head.NoRollback != d.NoRollback || !slices.Equal(head.NoRollbackFor, d.NoRollbackFor)),
		len(head.Objects) != len(d.Objects):
		return false
	}
	for i, o := range d.Objects {
		if item, _ := head.Inventory.Find(manifest.KeyOf(o.Ref())); head.Objects[i] != o.Ref() || item.Digest != record.Digest(o) {
			return false
		}
	}
	return true
}
