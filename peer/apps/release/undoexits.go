package release

// This file keeps an undo from running a Compose service again that has finished. Such a service returns stopped, as in a rollback.

import (
	"context"
	"errors"
	"reflect"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/client-go/dynamic"

	"shoal/consensus/store"
	"shoal/internal/rules/annotations"
	"shoal/internal/rules/composepod"
	"shoal/internal/warning"
	"shoal/peer/diagnose"
	"shoal/peer/state/feed"
	"shoal/peer/state/history"
	"shoal/peer/wire/releaseapi"
	"shoal/peer/wire/releaseapi/manifest"
	"shoal/peer/wire/releaseapi/record"
)

func podAnnotation(o manifest.Object, key string) string {
	return o.Text("spec", "template", "metadata", "annotations", key)
}

// mayFinish reports whether a manifest is that of a Compose service which is not stopped, and whose exit can be final.
func mayFinish(o manifest.Object) bool {
	return canStop(o.Kind()) && o.GetLabels()[composepod.ServiceLabel] != "" && podAnnotation(o, annotations.OnExit) != "" &&
		manifest.Replicas(o) > 0
}

// startsOnce reports whether a service has `restart: "no"` and is no server. It needs no record of its exit: see mayRunAgain.
func startsOnce(o manifest.Object) bool {
	return podAnnotation(o, annotations.OnCrash) == annotations.ExitStops && podAnnotation(o, annotations.OnExit) == annotations.ExitCompletes
}

// finishedIn returns the services among the objects of a good revision that have finished in that version.
func (s *session) finishedIn(ctx context.Context, h record.History, good *record.Record,
	objects []manifest.Object) (finished []releaseapi.Ref, err error) {
	for _, o := range objects {
		if !mayFinish(o) {
			continue
		}
		exited := startsOnce(o) || exitedBeforeChange(h, o)
		if _, isOwned := h.Head().Inventory.Find(manifest.KeyOf(o.Ref())); !exited && !isOwned {
			if exited, err = s.exitedBeforeDeletion(ctx, o, history.End(good.Committed)); err != nil {
				return nil, err
			}
		}
		if exited {
			finished = append(finished, o.Ref())
		}
	}
	return finished, nil
}

// exitedBeforeChange reports whether a revision has found this version of a service exited when it replaced it.
func exitedBeforeChange(h record.History, o manifest.Object) bool {
	template := func(o manifest.Object) any {
		found, _, _ := unstructured.NestedFieldNoCopy(o.Object, "spec", "template")
		return found
	}
	return slices.ContainsFunc(h.Records, func(r *record.Record) bool {
		item, _ := r.Inventory.Find(manifest.KeyOf(o.Ref()))
		replaced := h.At(r.Good)
		if !item.Exited || item.Written != r.Revision || replaced == nil {
			return false
		}
		objects, _ := replaced.Manifests() // an unreadable record proves nothing
		return slices.ContainsFunc(objects, func(old manifest.Object) bool {
			return old.Ref() == o.Ref() && reflect.DeepEqual(template(old), template(o))
		})
	})
}

// exitedBeforeDeletion reports whether the last pod of a service had exited when its deletion began. An exit after that is only its stop.
// No record can tell, because `peer down` deletes some workloads before its commit.
func (s *session) exitedBeforeDeletion(ctx context.Context, o manifest.Object, since store.Revision) (_ bool, err error) {
	deleted, read := s.deletedPods[since]
	if !read && s.History.Kept() {
		if deleted, err = s.podsDeletedSince(ctx, since); err != nil {
			return false, err
		}
		s.deletedPods = map[store.Revision][]corev1.Pod{since: deleted}
	}
	pods := podsOfService(deleted, o)
	return len(pods) > 0 && annotations.HasExited(pods[len(pods)-1]), nil
}

// podsDeletedSince returns pods as they were just before their deletion, in the order of the deletions, as far back as the history reaches.
func (s *session) podsDeletedSince(ctx context.Context, since store.Revision) (deleted []corev1.Pod, err error) {
	scope := history.Scope{Prefixes: []string{feed.Pods}, Namespace: s.namespace}
	state, err := s.History.State(ctx, scope, since)
	if unknown, is := errors.AsType[history.Unknown](err); is && !unknown.Next.IsZero() {
		since = history.End(unknown.Next)
		state, err = s.History.State(ctx, scope, since)
	}
	if err != nil && !errors.As(err, new(history.Unknown)) {
		return nil, err
	}
	last := map[string]store.KV{}
	for _, kv := range state {
		last[kv.Key] = kv
	}
	changes, _ := s.History.Changes(ctx, scope, since, s.latest(), false)
	for _, c := range changes {
		before, known := last[c.Key]
		last[c.Key] = store.KV{Key: c.Key, Value: c.Value}
		if !known || len(before.Value) == 0 || !(edit{last: c}).deletes() {
			continue
		}
		if pod, isPod := diagnose.Metadata(diagnose.Ref{}, before).(*corev1.Pod); isPod && pod.Labels[composepod.OneOffLabel] == "" {
			deleted = append(deleted, *pod)
		}
	}
	return deleted, ctx.Err()
}

// stopIfFinished stops the deleted workload of a finished service before it is created again. Its pods were deleted after a revision.
func (s *session) stopIfFinished(ctx context.Context, v *version, since store.Revision) (err error) {
	if !mayFinish(v.Object) {
		return nil
	}
	if !startsOnce(v.Object) {
		if exited, err := s.exitedBeforeDeletion(ctx, v.Object, since); !exited {
			return err
		}
	}
	s.warnOfFinished(v.Ref())
	v.Object, err = asStopped(v.Object)
	return err
}

// applyFinished writes the manifest of a finished service, stopped if it would get new pods. live may be nil.
func (w writer) applyFinished(ctx context.Context, client dynamic.ResourceInterface, o manifest.Object,
	live *unstructured.Unstructured) (change releaseapi.Change, after *unstructured.Unstructured, err error) {
	if live != nil {
		trial := w
		trial.dryRun = true
		if change, _, err = trial.applyManifest(ctx, client, o, live); err != nil {
			return change, nil, err
		}
		if !change.Restarts {
			return w.applyManifest(ctx, client, o, live)
		}
	}
	if o, err = asStopped(o); err != nil {
		return change, nil, err
	}
	w.warnOfFinished(o.Ref())
	return w.applyManifest(ctx, client, o, live)
}

func (s *session) warnOfFinished(ref releaseapi.Ref) {
	s.warn(warning.Surprise, "%s has run already, and returns stopped; `peer start` or the next `peer up` runs it again", ref)
}
