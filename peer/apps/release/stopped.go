package release

import (
	"context"
	"fmt"
	"path"
	"slices"
	"strconv"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/dynamic"

	"shoal/consensus/store"
	"shoal/internal/rules/composepod"
	"shoal/internal/warning"
	"shoal/peer/diagnose"
	"shoal/peer/state/history"
	"shoal/peer/wire/releaseapi"
	"shoal/peer/wire/releaseapi/manifest"
	"shoal/peer/wire/releaseapi/record"
)

// stopSelector is the field that keeps a stopped DaemonSet off all nodes.
var stopSelector = []string{"spec", "template", "spec", "nodeSelector", releaseapi.StoppedAnnotation}

func canStop(kind schema.GroupKind) bool {
	return kind == manifest.Deployment || kind == manifest.DaemonSet || kind == manifest.CronJob
}

func hasStopMark(live *unstructured.Unstructured) bool {
	return canStop(live.GroupVersionKind().GroupKind()) && live.GetAnnotations()[releaseapi.StoppedAnnotation] != ""
}

// asStopped returns a copy of a workload as `peer stop` would leave it.
func asStopped(o manifest.Object) (_ manifest.Object, err error) {
	switch o.Unstructured = o.DeepCopy(); o.Kind() {
	case manifest.Deployment:
		err = unstructured.SetNestedField(o.Object, int64(0), "spec", "replicas")
	case manifest.DaemonSet:
		err = unstructured.SetNestedField(o.Object, "true", stopSelector...)
	case manifest.CronJob:
		err = unstructured.SetNestedField(o.Object, true, "spec", "suspend")
	}
	if err != nil {
		return o, err
	}
	return o, unstructured.SetNestedField(o.Object, "true", "metadata", "annotations", releaseapi.StoppedAnnotation)
}

// applyStopped writes the manifest of a workload that `peer stop` has marked. A rollback and an undo change its version, but leave it stopped:
// its owner may be working on its data.
func (w writer) applyStopped(ctx context.Context, client dynamic.ResourceInterface, o manifest.Object,
	live *unstructured.Unstructured) (change releaseapi.Change, after *unstructured.Unstructured, err error) {
	before := manifest.Object{Unstructured: live}
	stopped := manifest.Replicas(before) == 0 || before.Text(stopSelector...) != ""
	if stopped && w.reverting {
		w.warn(warning.Surprise, "%s stays stopped; `peer start` starts it", o.Ref())
		if o, err = asStopped(o); err != nil {
			return change, nil, err
		}
		return w.applyManifest(ctx, client, o, live)
	}
	// The apply would keep the marks, which another field manager owns.
	patch := fmt.Appendf(nil, `{"metadata":{"annotations":{%q:null}},"spec":{"template":{"spec":{"nodeSelector":{%[1]q:null}}}}}`,
		releaseapi.StoppedAnnotation)
	if o.Kind() == manifest.CronJob {
		patch = fmt.Appendf(nil, `{"metadata":{"annotations":{%q:null}}}`, releaseapi.StoppedAnnotation)
	}
	options := metav1.PatchOptions{FieldManager: releaseapi.FieldManager, DryRun: dryRunOption(w.dryRun)}
	if _, err := client.Patch(ctx, o.GetName(), types.MergePatchType, patch, options); err != nil {
		return change, nil, err
	}
	if _, after, err = w.applyManifest(ctx, client, o, live); err != nil {
		return change, nil, err
	}
	// A dry run does not see the patch.
	unstructured.RemoveNestedField(after.Object, "metadata", "annotations", releaseapi.StoppedAnnotation)
	unstructured.RemoveNestedField(after.Object, stopSelector...)
	change = manifest.Compare(live, after)
	if stopped && manifest.Replicas(o) > 0 {
		change.Reason = "it was stopped, and starts"
	}
	return change, after, nil
}

// Replicas returns those of the workloads that a release has applied, by name. They are what a start gives to a stopped workload.
func (s *Service) Replicas(ctx context.Context, namespace, release string) (map[string]int32, error) {
	all, err := (&session{Service: s, namespace: namespace}).histories(ctx)
	current := all[release].Current()
	if current == nil {
		return nil, err
	}
	objects, err := current.Manifests()
	replicas := map[string]int32{}
	for _, o := range objects {
		if canStop(o.Kind()) {
			wanted, err := strconv.ParseInt(o.GetAnnotations()[releaseapi.ReplicasAnnotation], 10, 32)
			if err != nil {
				wanted = manifest.Replicas(o)
			}
			replicas[o.GetName()] = int32(wanted)
		}
	}
	return replicas, err
}

// isOneOffOf reports whether `peer compose run` has created a pod that the garbage collector deletes with a release.
func isOneOffOf(pod *corev1.Pod, inventory record.Inventory) bool {
	return pod.Labels[composepod.OneOffLabel] != "" && slices.ContainsFunc(pod.OwnerReferences, func(owner metav1.OwnerReference) bool {
		_, found := inventory.Find(manifest.KeyOf(releaseapi.Ref{APIVersion: owner.APIVersion, Kind: owner.Kind, Name: owner.Name}))
		return found
	})
}

// isRoutine reports whether a change is one of `peer compose run`, `pull`, `restart` or `peer env`, or repeats a one-shot service. Those
// change no deployed service, and must not hide the release that a script wants to undo after a failed check.
func isRoutine(c history.Change) bool {
	resource := path.Base(path.Dir(path.Dir(c.Key)))
	if resource != "pods" && resource != "jobs" {
		return strings.HasPrefix(path.Base(c.Key), releaseapi.OneOffPrefix) || releaseapi.IsVariablesSecret(path.Base(c.Key))
	}
	value := c.Value
	if c.Deleted {
		value = c.Before
	}
	labels := diagnose.Metadata(diagnose.Ref{}, store.KV{Key: c.Key, Value: value}).GetLabels()
	return labels[composepod.OneOffLabel] != "" || labels[composepod.ServiceLabel] != "" && (resource == "jobs" || edit{last: c}.deletes())
}
