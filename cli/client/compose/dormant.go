package compose

import (
	"encoding/json"
	"maps"
	"reflect"
	"slices"
	"strconv"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"

	"shoal/internal/rules/annotations"
	"shoal/internal/rules/cronjobs"
	"shoal/internal/rules/delivery"
	"shoal/internal/rules/rollout"
	"shoal/peer/wire/releaseapi"
)

// Without returns the deployed parts without some services and claims, and without the Secrets and claims that only those services use.
func Without(deployed []Part, services, claims []string) []Part {
	dropped := map[string]bool{}
	for _, p := range deployed {
		for _, id := range p.uses() {
			wasDropped, isKnown := dropped[id]
			dropped[id] = (wasDropped || !isKnown) && slices.Contains(services, p.Service)
		}
	}
	return slices.DeleteFunc(slices.Clone(deployed), func(p Part) bool {
		return slices.Contains(services, p.Service) || dropped[p.id()] || p.Kind == kindClaim && slices.Contains(claims, p.Name)
	})
}

// Edit changes the manifest of a part, and reads the part again.
func (p *Part) Edit(edit func(object map[string]any) error) error {
	var object unstructured.Unstructured
	err := object.UnmarshalJSON(p.Object)
	if err == nil {
		err = edit(object.Object)
	}
	if err == nil {
		p.Object, err = object.MarshalJSON()
	}
	if err == nil {
		*p, err = ReadPart(p.Manifest)
	}
	return err
}

// MakeDormant has a workload start no pod until `peer start`. All but a Job get the marks of `peer stop`.
func (p *Part) MakeDormant() error {
	return p.Edit(func(object map[string]any) error {
		if p.Kind == kindJob {
			return unstructured.SetNestedField(object, true, "spec", "suspend")
		}
		if err := unstructured.SetNestedField(object, "true", "metadata", "annotations", releaseapi.StoppedAnnotation); err != nil {
			return err
		}
		if p.Kind == cronjobs.Kind {
			return unstructured.SetNestedField(object, true, "spec", "suspend")
		}
		if p.Kind == "DaemonSet" {
			return unstructured.SetNestedField(object, "true", "spec", "template", "spec", "nodeSelector", releaseapi.StoppedAnnotation)
		}
		if err := unstructured.SetNestedField(object, int64(0), "spec", "replicas"); err != nil {
			return err
		}
		return unstructured.SetNestedField(object, strconv.Itoa(int(p.Replicas)), "metadata", "annotations", releaseapi.ReplicasAnnotation)
	})
}

// Scale sets the replicas of a Deployment, which then runs.
func (p *Part) Scale(replicas int) error {
	return p.Edit(func(object map[string]any) error {
		unstructured.RemoveNestedField(object, "metadata", "annotations", releaseapi.StoppedAnnotation)
		unstructured.RemoveNestedField(object, "metadata", "annotations", releaseapi.ReplicasAnnotation)
		return unstructured.SetNestedField(object, int64(replicas), "spec", "replicas")
	})
}

// HasSamePods reports whether two versions of a workload have the same name and pod template.
func (p Part) HasSamePods(other Part) bool {
	if p.Ref != other.Ref || p.Pod == nil || other.Pod == nil {
		return false
	}
	a, b := p.Pod.DeepCopy(), other.Pod.DeepCopy()
	for _, pod := range []*corev1.PodTemplateSpec{a, b} {
		delete(pod.Spec.NodeSelector, releaseapi.StoppedAnnotation)
		delete(pod.Annotations, delivery.StepsAnnotation) // a converted pod gets it later
	}
	return equality.Semantic.DeepEqual(a, b)
}

// HoldBack finds the unchanged workloads of stopped services that depend, also indirectly, on an unchanged Job of a repeated service. It gives
// them their deployed manifests, and returns them. A release would start them before the Job runs again.
func HoldBack(parts, deployed []Part, repeated, stopped []string) (held []releaseapi.Ref) {
	later := map[string]bool{}
	for _, p := range parts {
		later[p.id()] = p.Kind == kindJob && slices.Contains(repeated, p.Service) && slices.ContainsFunc(deployed, p.HasSamePods)
	}
	for found := true; found; {
		found = false
		for i, p := range parts {
			dependencies, _ := annotations.Dependencies(p.Annotations) // this package wrote them
			if later[p.id()] || !slices.ContainsFunc(dependencies, func(d annotations.Dependency) bool { return later[idOf(d.Kind, d.Name)] }) {
				continue
			}
			later[p.id()], found = true, true
			if same := slices.IndexFunc(deployed, p.isUnchanged); same >= 0 && p.Kind != kindJob && slices.Contains(stopped, p.Service) {
				parts[i] = deployed[same]
				held = append(held, p.Ref)
			}
		}
	}
	return held
}

// isUnchanged reports whether a converted workload has the pods, annotations and way of updating of the deployed one.
func (p Part) isUnchanged(other Part) bool {
	var objects [2]struct {
		Spec struct{ Strategy, UpdateStrategy any }
	}
	converted := maps.Clone(other.Annotations)
	delete(converted, rollout.OnFailure) // the release adds it
	return p.HasSamePods(other) && p.Replicas == other.Replicas && maps.Equal(p.Annotations, converted) &&
		json.Unmarshal(p.Object, &objects[0]) == nil && json.Unmarshal(other.Object, &objects[1]) == nil && reflect.DeepEqual(objects[0], objects[1])
}
