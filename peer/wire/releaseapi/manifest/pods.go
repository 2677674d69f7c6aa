package manifest

import (
	"fmt"
	"slices"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"

	"shoal/internal/rules/delivery"
	"shoal/internal/rules/onewriter"
	"shoal/internal/writers"
)

// PodSpec returns the pod template of a workload. It is empty for other objects.
func PodSpec(o Object) *corev1.PodSpec {
	spec := &corev1.PodSpec{}
	if o.Unstructured == nil || !HasPods(o.Kind()) {
		return spec
	}
	path := delivery.TemplatePath(o.GetKind(), "spec")
	if o.Kind() == Pod {
		path = path[:1]
	}
	found, _, _ := unstructured.NestedFieldNoCopy(o.Object, path...)
	fields, _ := found.(map[string]any)
	_ = runtime.DefaultUnstructuredConverter.FromUnstructured(fields, spec) // the API refuses a template that cannot be read
	return spec
}

// AsDeployment converts a Deployment as the API has stored it.
func AsDeployment(o Object) *appsv1.Deployment {
	d := &appsv1.Deployment{}
	_ = runtime.DefaultUnstructuredConverter.FromUnstructured(o.Object, d) // the API refuses an object that cannot be read
	return d
}

// SolelyWritten returns the storage of which the replica of a stored Deployment is the only writer. Its updates stop the old pod first.
func SolelyWritten(o Object) []writers.Target {
	d := AsDeployment(o)
	return onewriter.Written(d, &d.Spec.Template.Spec)
}

// Holdings are what a workload's pods cannot share with the pods that replace them.
type Holdings struct {
	Targets []writers.Target
	// Ports name what the pods listen on, on their node.
	Ports []string
}

// PodHoldings returns the holdings of one pod template.
func PodHoldings(spec *corev1.PodSpec) Holdings {
	h := Holdings{Targets: writers.Of(spec)}
	if spec.HostNetwork {
		h.Ports = append(h.Ports, "the node's network")
	}
	for _, container := range spec.Containers {
		for _, port := range container.Ports {
			if port.HostPort != 0 {
				h.Ports = append(h.Ports, fmt.Sprintf("the port %d/%s of the node", port.HostPort, port.Protocol))
			}
		}
	}
	return h
}

// maxOrdinals bounds the claims that are derived from a StatefulSet's templates.
const maxOrdinals = 1000

// HoldingsOf returns the holdings of a workload, including the claims that a StatefulSet creates.
func HoldingsOf(o Object) Holdings {
	h := PodHoldings(PodSpec(o))
	if o.Unstructured == nil || o.Kind() != StatefulSet {
		return h
	}
	templates, _, _ := unstructured.NestedSlice(o.Object, "spec", "volumeClaimTemplates")
	first, _, _ := unstructured.NestedInt64(o.Object, "spec", "ordinals", "start")
	for _, template := range templates {
		fields, _ := template.(map[string]any)
		name, _, _ := unstructured.NestedString(fields, "metadata", "name")
		for i := range min(Replicas(o), maxOrdinals) {
			h.Targets = append(h.Targets, writers.Target{Claim: fmt.Sprintf("%s-%s-%d", name, o.GetName(), first+i), Path: "/"})
		}
	}
	return h
}

// Replicas is 1 for a workload without that field, and 0 for a suspended CronJob.
func Replicas(o Object) int64 {
	if suspended, _, _ := unstructured.NestedBool(o.Object, "spec", "suspend"); suspended && o.Kind() == CronJob {
		return 0
	}
	if replicas, set, _ := unstructured.NestedInt64(o.Object, "spec", "replicas"); set {
		return replicas
	}
	return 1
}

// Without returns the holdings that other lacks.
func (h Holdings) Without(other Holdings) Holdings {
	return Holdings{
		Targets: slices.DeleteFunc(slices.Clone(h.Targets), func(t writers.Target) bool { return slices.ContainsFunc(other.Targets, t.Overlaps) }),
		Ports:   slices.DeleteFunc(slices.Clone(h.Ports), func(port string) bool { return slices.Contains(other.Ports, port) }),
	}
}

// Empty reports whether nothing is held.
func (h Holdings) Empty() bool { return len(h.Targets)+len(h.Ports) == 0 }

// IsConfig reports whether objects of a kind configure pods.
func IsConfig(kind schema.GroupKind) bool { return kind == Secret || kind == ConfigMap }

// ConfigOf returns the Secrets and ConfigMaps that a pod template names. The value is true for those without which the pod cannot start.
func ConfigOf(spec *corev1.PodSpec) map[Key]bool {
	named := map[Key]bool{}
	add := func(kind schema.GroupKind, name string, optional *bool) {
		key := Key{GroupKind: kind, Name: name}
		named[key] = named[key] || optional == nil || !*optional
	}
	for _, secret := range spec.ImagePullSecrets {
		add(Secret, secret.Name, new(true))
	}
	for _, container := range slices.Concat(spec.InitContainers, spec.Containers) {
		for _, from := range container.EnvFrom {
			if ref := from.SecretRef; ref != nil {
				add(Secret, ref.Name, ref.Optional)
			}
			if ref := from.ConfigMapRef; ref != nil {
				add(ConfigMap, ref.Name, ref.Optional)
			}
		}
		for _, variable := range container.Env {
			if from := variable.ValueFrom; from != nil && from.SecretKeyRef != nil {
				add(Secret, from.SecretKeyRef.Name, from.SecretKeyRef.Optional)
			} else if from != nil && from.ConfigMapKeyRef != nil {
				add(ConfigMap, from.ConfigMapKeyRef.Name, from.ConfigMapKeyRef.Optional)
			}
		}
	}
	for _, volume := range spec.Volumes {
		switch {
		case volume.Secret != nil:
			add(Secret, volume.Secret.SecretName, volume.Secret.Optional)
		case volume.ConfigMap != nil:
			add(ConfigMap, volume.ConfigMap.Name, volume.ConfigMap.Optional)
		case volume.Projected != nil:
			for _, source := range volume.Projected.Sources {
				if ref := source.Secret; ref != nil {
					add(Secret, ref.Name, ref.Optional)
				}
				if ref := source.ConfigMap; ref != nil {
					add(ConfigMap, ref.Name, ref.Optional)
				}
			}
		}
	}
	return named
}
