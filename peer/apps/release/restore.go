package release

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"

	"shoal/consensus/store"
	"shoal/internal/rules/preview"
	"shoal/internal/warning"
	"shoal/peer/diagnose"
	"shoal/peer/state/codec"
	"shoal/peer/state/feed"
	"shoal/peer/state/history"
	"shoal/peer/wire/releaseapi"
	"shoal/peer/wire/releaseapi/manifest"
	"shoal/peer/wire/releaseapi/record"
)

// deletion is a deletion of a namespace.
type deletion struct {
	// begun is when a user asked for it, and ended when the Namespace object was gone.
	begun, ended store.Revision
	// succeeded is when the next namespace of that name was created, or 0.
	succeeded store.Revision
	namespace store.KV
}

// stamp is the value of `peer undo --deleted-at`.
func (d deletion) stamp() string { return d.begun.Time().UTC().Format(time.RFC3339) }

// namespaceChanges returns the changes of the Namespace objects that had the session's name.
func (s *session) namespaceChanges(ctx context.Context) []history.Change {
	key := feed.Namespaces + s.namespace
	changes, _ := s.History.Changes(ctx, history.Scope{Prefixes: []string{key}, Meta: true}, 0, s.latest(), false)
	return slices.DeleteFunc(changes, func(c history.Change) bool { return c.Key != key })
}

// deletionsIn finds them among the result of namespaceChanges, oldest first.
func deletionsIn(changes []history.Change) (all []deletion) {
	var current deletion
	for _, c := range changes {
		switch {
		case c.Deleted:
			current.ended = c.Revision
			if current.begun != 0 {
				all = append(all, current)
			}
			current = deletion{}
		case c.Created && len(all) > 0 && all[len(all)-1].succeeded == 0:
			all[len(all)-1].succeeded = c.Revision
		case current.begun == 0 && diagnose.Metadata(diagnose.Ref{}, store.KV{Key: c.Key, Value: c.Value}).GetDeletionTimestamp() != nil:
			current = deletion{begun: c.Revision, namespace: store.KV{Key: c.Key, Value: c.Value}}
		}
	}
	return all
}

// chooseDeletion returns the deletion that began at a time, or the last one if that is zero.
func (s *session) chooseDeletion(all []deletion, at time.Time) (deletion, error) {
	if len(all) == 0 {
		return deletion{}, refuse("the history has no deletion of namespace %s: see the setting history-retention, or restore a backup", s.namespace)
	}
	var stamps []string
	for _, d := range slices.Backward(all) {
		if at.IsZero() || d.begun.Time().Unix() == at.Unix() {
			return d, nil
		}
		stamps = append(stamps, d.stamp())
	}
	return deletion{}, refuse("the history has no deletion of namespace %s at that time, only at %s", s.namespace, strings.Join(stamps, ", "))
}

// restoration is what a restore creates.
type restoration struct {
	objects []version
	records []*record.Record
}

// restoreNamespace creates the objects that a deleted namespace had, unless they exist. It can be run again for those that were refused.
func (s *session) restoreNamespace(ctx context.Context, request releaseapi.UndoRequest, exists bool, all map[string]record.History,
	dryRun bool) (*releaseapi.Result, error) {
	// Permissions in a namespace do not reach back to an earlier namespace of that name, which may have been another tenant's.
	if !s.may(ctx, "get", corev1.Resource("secrets"), "", "") || !s.may(ctx, "create", corev1.Resource("secrets"), s.namespace, "") {
		return nil, refusal(http.StatusForbidden, metav1.StatusReasonForbidden,
			"restoring a namespace requires the permission to get Secrets in all namespaces, and to create them")
	}
	changes := s.namespaceChanges(ctx)
	deletions := deletionsIn(changes)
	d, err := s.chooseDeletion(deletions, request.DeletedAt)
	switch {
	case ctx.Err() != nil:
		return nil, ctx.Err()
	case err != nil:
		return nil, err
	case diagnose.Metadata(diagnose.Ref{}, d.namespace).GetLabels()[preview.ParentLabel] != "":
		return nil, refuse("namespace %s was a preview, and would return without its expiry and isolation: run `peer up --preview NAME`", s.namespace)
	case !dryRun && request.Base != d.ended.String():
		return nil, fmt.Errorf("namespace %s was deleted again since the plan; %w", s.namespace, errOutdated)
	}
	// An undo of another deletion may have restored another tenant's namespace.
	if exists && (d.ended != deletions[len(deletions)-1].ended || !recreatedByUndo(changes, d)) {
		if !request.Merge {
			return nil, refuse("namespace %s was created again after its deletion, perhaps for another tenant: "+
				"its users could read the old Secrets, "+
				"and the old RoleBindings would apply to it. Restore into it with --merge, or delete it and then add --deleted-at %s",
				s.namespace, d.stamp())
		}
		s.warn(warning.Accepted, "namespace %s was created again: its users get access to the restored objects, the restored RoleBindings apply to "+
			"its objects, and it keeps its present labels", s.namespace)
	}
	wanted, err := s.readRestoration(ctx, d, all)
	if err != nil {
		return nil, err
	}
	if err := s.warnOfTakenHostnames(ctx, wanted.objects); err != nil {
		return nil, err
	}
	if err := s.warnOfOtherDeletions(ctx, d, deletions); err != nil {
		return nil, err
	}
	result := &releaseapi.Result{Base: d.ended.String(), Summary: fmt.Sprintf("Restore namespace %s as it was before its deletion at %s.",
		s.namespace, d.stamp())}
	if !exists {
		change, err := s.recreateNamespace(ctx, d, dryRun)
		if err != nil {
			return nil, err
		}
		result.Changes = append(result.Changes, change)
	}
	err = s.transact(ctx, dryRun, func(ctx context.Context) error {
		for _, r := range wanted.records { // first: `peer undo` takes a transaction that ends with a record for a release
			if !dryRun {
				if err := s.createRecord(ctx, r); err != nil {
					return err
				}
			}
		}
		created, err := s.recreateAll(ctx, wanted.objects, d.begun, dryRun, exists || !dryRun)
		result.Changes = append(result.Changes, created...)
		result.Unrestored = len(wanted.objects) - len(created)
		return err
	})
	result.UpToDate = !writes(result.Changes) && len(wanted.records) == 0
	return result, err
}

// recreatedByUndo reports whether the present namespace is from an earlier attempt of the undo. A client can choose that field manager too, but
// a client's request has an author, and the server's own has none.
func recreatedByUndo(changes []history.Change, d deletion) bool {
	return slices.ContainsFunc(changes, func(c history.Change) bool {
		if !c.Created || c.Revision <= d.ended || c.By != "" {
			return false
		}
		fields := diagnose.Metadata(diagnose.Ref{}, store.KV{Key: c.Key, Value: c.Value}).GetManagedFields()
		return slices.ContainsFunc(fields, func(entry metav1.ManagedFieldsEntry) bool { return entry.Manager == undoManager })
	})
}

func (s *session) recreateNamespace(ctx context.Context, d deletion, dryRun bool) (releaseapi.Change, error) {
	v, err := readVersion(d.namespace)
	if err == nil {
		err = s.prepare(ctx, &v)
	}
	if err != nil {
		return releaseapi.Change{}, err
	}
	delete(v.Object.Object, "spec")
	_, err = s.clusterObjects(v.Object).Create(ctx, v.Unstructured, metav1.CreateOptions{FieldManager: undoManager, DryRun: dryRunOption(dryRun)})
	return releaseapi.Change{Ref: v.Ref(), Action: releaseapi.Create, NotAtomic: true}, err
}

// readRestoration reads the namespace's objects from the history, and its Secrets from the kept versions.
func (s *session) readRestoration(ctx context.Context, d deletion, all map[string]record.History) (wanted restoration, err error) {
	state, err := s.History.State(ctx, history.Scope{Prefixes: []string{feed.Registry}, Namespace: s.namespace}, history.End(d.begun.Time()))
	if errors.As(err, new(history.Unknown)) {
		return wanted, refuse("%v", err)
	} else if err != nil {
		return wanted, err
	}
	for _, kv := range state {
		ref, _, known := diagnose.Identify(kv)
		if !known || ref.Namespace != s.namespace || ref.Kind == "Event" {
			continue
		}
		if len(kv.Value) == 0 {
			if kv, err = s.keptSecret(ctx, kv.Key, kv.Mod, history.End(d.ended.Time())); aborts(ctx, err) {
				return wanted, err
			} else if err != nil {
				s.warn(warning.Inherent, "secret/%s cannot be restored: %v", ref.Name, err)
				continue
			}
		}
		v, err := readVersion(kv)
		switch {
		case err != nil:
			s.warn(warning.Inherent, "%s %s cannot be restored: %v", ref.Kind, ref.Name, err)
		case v.Kind() == manifest.Secret && v.Text("type") == releaseapi.RecordType:
			if r := restoredRecord(kv); r != nil && all[r.Name].Last == 0 {
				wanted.records = append(wanted.records, r)
			}
		case generated(v):
		case v.skipped() == "":
			wanted.objects = append(wanted.objects, v)
		case len(v.GetOwnerReferences()) == 0:
			s.warn(warning.Inherent, "%s is not restored: %s", v.Ref(), v.skipped())
		}
	}
	slices.SortFunc(wanted.objects, func(a, b version) int { return manifest.Order(a.Object, b.Object) })
	return wanted, nil
}

// warnOfTakenHostnames names the hostnames of deleted Ingresses that an Ingress of another namespace has now.
func (s *session) warnOfTakenHostnames(ctx context.Context, objects []version) error {
	wanted := map[string]releaseapi.Ref{}
	for _, v := range objects {
		if v.GetAPIVersion() != networkingv1.SchemeGroupVersion.String() || v.GetKind() != "Ingress" {
			continue
		}
		rules, _, _ := unstructured.NestedSlice(v.Object.Object, "spec", "rules")
		for _, rule := range rules {
			fields, _ := rule.(map[string]any)
			if host, _ := fields["host"].(string); host != "" {
				wanted[host] = v.Ref()
			}
		}
	}
	if len(wanted) == 0 || !s.may(ctx, "list", networkingv1.Resource("ingresses"), "", "") {
		return nil
	}
	foreign, err := s.readForeign(ctx)
	if err != nil {
		return err
	}
	for _, other := range foreign.ingresses {
		for _, rule := range other.Spec.Rules {
			if ref, taken := wanted[rule.Host]; taken && other.Namespace != s.namespace {
				s.warn(warning.Unavailable, "%s may not get its hostname %s back: Ingress %s/%s has it now", ref, rule.Host, other.Namespace,
					other.Name)
			}
		}
	}
	return nil
}

// generated reports whether a controller creates an object without being its owner.
func generated(v version) bool {
	return v.GetKind() == "ConfigMap" && v.GetName() == "kube-root-ca.crt" ||
		v.GetKind() == "Endpoints" && v.GetLabels()["endpoints.kubernetes.io/managed-by"] != "" ||
		v.Kind() == manifest.ServiceAccount && v.GetName() == "default" && len(v.managedFields) == 0
}

// restoredRecord returns a record in a final state: nobody acts as its sender again.
func restoredRecord(kv store.KV) *record.Record {
	object, _ := codec.Decode(kv.Value) // readVersion has decoded it
	secret, ok := object.(*corev1.Secret)
	if !ok {
		return nil
	}
	r, err := record.Read(secret)
	if err != nil {
		return nil
	}
	if !r.State.Final() {
		r.State, r.Message = releaseapi.Failed, "the namespace was deleted before the revision was ready"
	}
	return r
}

// recreateAll creates the objects that do not exist. An object that is refused becomes a warning, so that it does not keep the others from
// returning. reachable is false in a plan for a namespace that does not exist, where the API accepts no dry run.
func (s *session) recreateAll(ctx context.Context, objects []version, deleted store.Revision,
	dryRun, reachable bool) (changes []releaseapi.Change, err error) {
	for _, v := range objects {
		resource, err := s.resourceOf(ctx, v.Object)
		if err == nil && !s.may(ctx, "get", resource.GroupResource(), "", "") {
			err = fmt.Errorf("that requires the permission to get %s in all namespaces", resource.GroupResource())
		}
		var live *unstructured.Unstructured
		if err == nil && reachable {
			live, err = lookUp(ctx, s.objects(resource, v.Ref()), v.GetName())
		}
		change := &releaseapi.Change{Ref: v.Ref(), Action: releaseapi.Create}
		if live != nil {
			change, err = s.restoreExisting(ctx, v, live, dryRun)
		} else if err == nil {
			if err = cmp.Or(s.prepare(ctx, &v), s.stopIfFinished(ctx, &v, deleted)); err == nil && reachable {
				err = s.recreate(ctx, v, dryRun)
			}
		}
		switch {
		case aborts(ctx, err):
			return nil, err
		case err != nil:
			s.warn(warning.Failed, "%s cannot be restored: %v", v.Ref(), err)
		default:
			changes = append(changes, *change)
		}
	}
	return changes, nil
}

// restoreExisting leaves an object as it is. Only the ServiceAccount that the cluster creates in each new namespace gets its former fields.
func (s *session) restoreExisting(ctx context.Context, v version, live *unstructured.Unstructured, dryRun bool) (*releaseapi.Change, error) {
	if v.Kind() == manifest.ServiceAccount && generated(version{Object: v.Object, managedFields: live.GetManagedFields()}) {
		return patchObject(ctx, s.objects(corev1.SchemeGroupVersion.WithResource("serviceaccounts"), v.Ref()), live, v.DeepCopy().Object, dryRun)
	}
	name, _, _ := unstructured.NestedString(live.Object, "spec", "volumeName")
	if v.Kind() == manifest.Claim && name != v.Text("spec", "volumeName") {
		err := s.acceptEmpty(v.Ref(), "exists again without its old volume; if that volume is kept, "+s.howToReplace(v.GetName())+
			", repeat this undo, and run `peer up`")
		if err != nil {
			return nil, err
		}
	}
	return &releaseapi.Change{Ref: v.Ref(), Action: releaseapi.Unchanged}, nil
}
