package release

import (
	"context"
	"encoding/json"
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"shoal/internal/rules/cronjobs"
	"shoal/internal/warning"
	"shoal/peer/wire/releaseapi"
	"shoal/peer/wire/releaseapi/manifest"
	"shoal/peer/wire/releaseapi/record"
)

// configInUse returns the Secrets and ConfigMaps among the leaving items that a ReplicaSet or a ControllerRevision names. They are not pruned,
// because `kubectl rollout undo` returns to those templates. The templates of workloads that leave too do not count. An unfinished run of a
// CronJob counts too: it may have to start another pod.
func (s *session) configInUse(ctx context.Context, leaving record.Inventory) (map[manifest.Key]bool, error) {
	if !slices.ContainsFunc(leaving, isConfig) {
		return nil, nil
	}
	sets, err := s.replicaSets(ctx)
	if err != nil {
		return nil, err
	}
	revisions, err := s.own.AppsV1().ControllerRevisions(s.namespace).List(ctx, metav1.ListOptions{})
	if err != nil {
		return nil, err
	}
	runs, err := s.runs(ctx)
	if err != nil {
		return nil, err
	}
	named := map[manifest.Key]bool{}
	add := func(template metav1.Object, spec *corev1.PodSpec) {
		if owner := metav1.GetControllerOfNoCopy(template); owner != nil {
			if _, leaves := leaving.Find(manifest.KeyOf(releaseapi.Ref{APIVersion: owner.APIVersion, Kind: owner.Kind, Name: owner.Name})); leaves {
				return
			}
		}
		for key := range manifest.ConfigOf(spec) {
			named[key] = true
		}
	}
	for i := range sets {
		add(&sets[i], &sets[i].Spec.Template.Spec)
	}
	for i := range runs {
		if cronjobs.Result(&runs[i]) == nil {
			add(&runs[i], &runs[i].Spec.Template.Spec)
		}
	}
	for i := range revisions.Items {
		var patch struct {
			Spec struct{ Template corev1.PodTemplateSpec }
		}
		if json.Unmarshal(revisions.Items[i].Data.Raw, &patch) == nil { // an operator's revision may hold anything
			add(&revisions.Items[i], &patch.Spec.Template.Spec)
		}
	}
	return named, nil
}

func isConfig(item record.Item) bool { return manifest.IsConfig(item.Key().GroupKind) }

// warnOfMissingConfig names the Secrets and ConfigMaps that a workload needs and that neither exist nor come with it. It is advice, so what the
// user may not read is left out.
func (s *session) warnOfMissingConfig(ctx context.Context, o manifest.Object, changes []releaseapi.Change) {
	named := manifest.ConfigOf(manifest.PodSpec(o))
	var missing []string
	for key, required := range named {
		if !required || creates(changes, key) {
			continue
		}
		resource := "configmaps"
		if key.GroupKind == manifest.Secret {
			resource = "secrets"
		}
		ref := releaseapi.Ref{APIVersion: "v1", Kind: key.Kind, Name: key.Name}
		if live, err := lookUp(ctx, s.objects(corev1.SchemeGroupVersion.WithResource(resource), ref), key.Name); live == nil && err == nil {
			missing = append(missing, ref.String())
		}
	}
	for _, name := range slices.Sorted(slices.Values(missing)) {
		s.warn(warning.Unavailable, "the new pods of %s cannot start: %s does not exist", o.Ref(), name)
	}
}
