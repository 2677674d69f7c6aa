package manifest

import (
	"maps"
	"reflect"
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"

	"shoal/internal/rules/annotations"
	"shoal/internal/rules/cronjobs"
	"shoal/peer/wire/releaseapi"
)

// bookkeeping are the fields that change without anybody asking for it.
var bookkeeping = []string{"apiVersion", "status", "metadata.managedFields", "metadata.resourceVersion", "metadata.generation"}

// Compare describes the change from a stored object, nil if there is none, to the result of a write. It names fields and never values.
func Compare(before, after *unstructured.Unstructured) releaseapi.Change {
	o := Object{Unstructured: after}
	change := releaseapi.Change{Ref: o.Ref(), Action: releaseapi.Create}
	if before == nil {
		return change
	}
	change.Action, change.Fields = releaseapi.Update, differences("", withoutChangeTime(before), withoutChangeTime(after))
	if len(change.Fields) == 0 {
		change.Action = releaseapi.Unchanged
	}
	if !slices.ContainsFunc(change.Fields, func(field string) bool { return strings.HasPrefix(field, "spec.template.") }) {
		return change
	}
	replicas, _, _ := unstructured.NestedInt64(before.Object, "spec", "replicas")
	rolling := o.Text("spec", "updateStrategy", "type") != "OnDelete"
	switch o.Kind() {
	case Deployment:
		change.Restarts = replicas > 0
		change.Downtime = change.Restarts && o.Text("spec", "strategy", "type") == "Recreate"
		if written := SolelyWritten(o); change.Restarts && !change.Downtime && len(written) > 0 {
			change.Downtime, change.Reason = true, "it is the only writer of "+written[0].String()
		}
	case StatefulSet:
		change.Restarts, change.Downtime = rolling && replicas > 0, rolling && replicas == 1
	case DaemonSet:
		change.Restarts = rolling
	}
	return change
}

// withoutChangeTime returns the fields of an object, except for the annotation that the API server adds to a change of a schedule.
func withoutChangeTime(o *unstructured.Unstructured) map[string]any {
	all := o.GetAnnotations()
	if all[cronjobs.ChangedAnnotation] == "" {
		return o.Object
	}
	delete(all, cronjobs.ChangedAnnotation)
	if len(all) == 0 {
		all = nil
	}
	o = o.DeepCopy()
	o.SetAnnotations(all)
	return o.Object
}

func differences(path string, before, after any) (fields []string) {
	if slices.Contains(bookkeeping, path) || reflect.DeepEqual(before, after) {
		return nil
	}
	a, aIsMap := before.(map[string]any)
	b, bIsMap := after.(map[string]any)
	name := func(key string) string { return strings.TrimPrefix(path+"."+key, ".") }
	if !aIsMap && before != nil || !bIsMap && after != nil {
		var aNamed, bNamed bool
		a, aNamed = byName(before)
		b, bNamed = byName(after)
		if !aNamed || !bNamed {
			return []string{path}
		}
		name = func(key string) string { return path + "[" + key + "]" }
	}
	keys := slices.Concat(slices.Collect(maps.Keys(a)), slices.Collect(maps.Keys(b)))
	slices.Sort(keys)
	for _, key := range slices.Compact(keys) {
		if strings.HasSuffix(name(key), "]") && (a[key] == nil || b[key] == nil) {
			fields = append(fields, name(key))
		} else {
			fields = append(fields, differences(name(key), a[key], b[key])...)
		}
	}
	if len(fields) == 0 && path != "" && path != "metadata" { // the order of a list changed, or an empty value came or went
		return []string{path}
	}
	return fields
}

// byName indexes a list whose items have unique names, such as containers or environment variables.
func byName(value any) (map[string]any, bool) {
	list, isList := value.([]any)
	items := map[string]any{}
	for _, item := range list {
		fields, _ := item.(map[string]any)
		name, _ := fields["name"].(string)
		if name == "" || items[name] != nil {
			return nil, false
		}
		items[name] = item
	}
	return items, isList || value == nil
}

// Images returns the sorted images that objects name, in containers and in image volumes. It finds pod templates in custom resources too.
func Images(objects []Object) []string {
	found := map[string]bool{}
	var walk func(key string, value any)
	walk = func(key string, value any) {
		switch v := value.(type) {
		case []any:
			for _, item := range v {
				walk(key, item)
			}
		case map[string]any:
			field := map[string]string{"containers": "image", "initContainers": "image", "image": "reference"}[key]
			if image, _ := v[field].(string); field != "" && image != "" {
				found[image] = true
			}
			for name, child := range v {
				walk(name, child)
			}
		}
	}
	for _, o := range objects {
		walk("", o.Object["spec"])
	}
	return slices.Sorted(maps.Keys(found))
}

// WaiveJobs makes a workload's dependencies on Jobs optional, except for the Jobs that remain. A rollback or a restore runs no Job, so the
// workload's pods would wait forever.
func WaiveJobs(o Object, remains func(job string) bool) {
	all := o.GetAnnotations()
	dependencies, err := annotations.Dependencies(all)
	waived := false
	for i, d := range dependencies {
		if d.Kind == annotations.Job && !d.Optional && !remains(d.Name) {
			dependencies[i].Optional, waived = true, true
		}
	}
	if waived && err == nil {
		all[annotations.After] = annotations.FormatDependencies(dependencies)
		o.SetAnnotations(all)
	}
}
