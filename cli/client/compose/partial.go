package compose

import (
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"strings"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/utils/ptr"

	"shoal/internal/rules/annotations"
	"shoal/internal/rules/composepod"
	"shoal/internal/writers"
	"shoal/peer/wire/releaseapi"
)

// Kinds of the converted objects.
const (
	kindSecret = "Secret"
	kindClaim  = "PersistentVolumeClaim"
	kindPolicy = "NetworkPolicy"
	kindJob    = "Job"
)

// Part is one manifest of a project, converted now or deployed earlier.
type Part struct {
	releaseapi.Manifest
	releaseapi.Ref
	// Service is empty for what services may share.
	Service     string
	Annotations map[string]string
	// Pod and Replicas are set for a workload.
	Pod      *corev1.PodTemplateSpec
	Replicas int32
	// Suspended is set for a Job or a CronJob of `peer compose create`.
	Suspended bool
}

// ReadPart reads the fields of a Part from its manifest.
func ReadPart(manifest releaseapi.Manifest) (Part, error) {
	var object struct {
		metav1.TypeMeta
		Metadata metav1.ObjectMeta
		Spec     struct {
			Template    *corev1.PodTemplateSpec
			JobTemplate *batchv1.JobTemplateSpec
			Replicas    *int32
			Suspend     bool
		}
	}
	if err := json.Unmarshal(manifest.Object, &object); err != nil {
		return Part{}, fmt.Errorf("%s: %w", manifest.Source, err)
	}
	if run := object.Spec.JobTemplate; run != nil {
		object.Spec.Template = &run.Spec.Template
	}
	if replicas, err := strconv.ParseInt(object.Metadata.Annotations[releaseapi.ReplicasAnnotation], 10, 32); err == nil {
		object.Spec.Replicas = new(int32(replicas))
	}
	return Part{
		Manifest: manifest, Ref: releaseapi.Ref{APIVersion: object.APIVersion, Kind: object.Kind, Name: object.Metadata.Name},
		Service: object.Metadata.Labels[ServiceLabel], Annotations: object.Metadata.Annotations,
		Pod: object.Spec.Template, Replicas: ptr.Deref(object.Spec.Replicas, 1), Suspended: object.Spec.Suspend,
	}, nil
}

// id has the form KIND/NAME, as a dependency does.
func (p Part) id() string { return p.String() }

func idOf(kind, name string) string { return releaseapi.Ref{Kind: kind, Name: name}.String() }

// uses returns the IDs of the Secrets and claims that a part names.
func (p Part) uses() (ids []string) {
	if secret := p.Annotations[nginxPrefix+"auth-secret"]; secret != "" {
		ids = append(ids, idOf(kindSecret, secret))
	}
	if p.Pod == nil {
		return ids
	}
	for _, name := range secretNames(&p.Pod.Spec) {
		ids = append(ids, idOf(kindSecret, *name))
	}
	for _, volume := range p.Pod.Spec.Volumes {
		if claim := volume.PersistentVolumeClaim; claim != nil {
			ids = append(ids, idOf(kindClaim, claim.ClaimName))
		}
		for i, first := 0, composepod.FirstReplicaClaim(volume.VolumeSource); first != "" && i < maxReplicaClaims; i++ {
			ids = append(ids, idOf(kindClaim, composepod.ReplicaClaim(first, i))) // `peer compose scale` may have left more claims than replicas
		}
	}
	return ids
}

// secretNames returns the fields of a converted pod that name a Secret.
func secretNames(pod *corev1.PodSpec) (names []*string) {
	for i := range pod.ImagePullSecrets {
		names = append(names, &pod.ImagePullSecrets[i].Name)
	}
	for _, volume := range pod.Volumes {
		if volume.Secret != nil {
			names = append(names, &volume.Secret.SecretName)
		}
	}
	for _, container := range pod.Containers {
		for _, from := range container.EnvFrom {
			if from.SecretRef != nil {
				names = append(names, &from.SecretRef.Name)
			}
		}
		for _, env := range container.Env {
			if env.ValueFrom != nil && env.ValueFrom.SecretKeyRef != nil {
				names = append(names, &env.ValueFrom.SecretKeyRef.Name)
			}
		}
	}
	return names
}

// HasFailed reports whether a Job has given up.
func HasFailed(job *batchv1.Job) bool {
	return slices.ContainsFunc(job.Status.Conditions, func(c batchv1.JobCondition) bool {
		return (c.Type == batchv1.JobFailed || c.Type == batchv1.JobFailureTarget) && c.Status == corev1.ConditionTrue
	})
}

// Selection divides services, by the names of their objects, for a release that deploys only some of them.
type Selection struct {
	// Fresh services get the objects of the present files. Kept services keep their deployed objects.
	Fresh, Kept map[string]bool
	// Orphans are the kept services that left the files.
	Orphans []string
	// OneOff is a service whose claims are deployed, for a pod outside the release.
	OneOff string
}

// Merge returns the objects of the release, and those among them that must stay as they are. converted is the whole project.
//
// The NetworkPolicies of kept services are converted ones, because they list the neighbours. A change of a policy restarts nothing.
func (s Selection) Merge(converted, deployed []Part) (parts []Part, untouched []releaseapi.Ref, err error) {
	if err := s.checkHandover(converted, deployed); err != nil {
		return nil, nil, err
	}
	named, needed, present := map[string]bool{}, map[string]bool{}, map[string]bool{}
	for _, p := range converted {
		for _, id := range p.uses() {
			named[id] = true
			needed[id] = needed[id] || s.Fresh[p.Service] || p.Service == s.OneOff && strings.HasPrefix(id, idOf(kindClaim, ""))
		}
	}
	for _, p := range converted {
		if s.Fresh[p.Service] || p.Kind == kindPolicy && s.Kept[p.Service] || p.Service == "" && (needed[p.id()] || !named[p.id()]) {
			parts = append(parts, p)
			present[p.id()] = true
		}
	}
	fresh := len(parts)
	for _, p := range s.staying(deployed) {
		if present[p.id()] {
			continue
		}
		parts = append(parts, p)
		if p.Service != "" {
			untouched = append(untouched, p.Ref)
		}
		present[p.id()] = true
	}
	for i := range parts[:fresh] {
		if err := parts[i].waiveAbsent(present, parts[fresh:]); err != nil {
			return nil, nil, err
		}
	}
	return parts, untouched, nil
}

// staying returns the deployed objects of the kept services, and what those name.
func (s Selection) staying(deployed []Part) []Part {
	stays := map[string]bool{}
	for _, p := range deployed {
		if s.Kept[p.Service] && (p.Kind != kindPolicy || slices.Contains(s.Orphans, p.Service)) {
			stays[p.id()] = true
			dependencies, _ := annotations.Dependencies(p.Annotations) // this package wrote them
			for _, d := range dependencies {
				if d.Kind == annotations.Job { // a fresh Job has another name
					stays[idOf(d.Kind, d.Name)] = true
				}
			}
		}
	}
	for _, p := range deployed {
		for _, id := range p.uses() {
			stays[id] = stays[id] || stays[p.id()]
		}
	}
	return slices.DeleteFunc(slices.Clone(deployed), func(p Part) bool { return !stays[p.id()] })
}

// waiveAbsent makes the dependencies optional that the release lacks, as with --no-deps, and drops those on Jobs that stay suspended. That
// restarts nothing.
func (p *Part) waiveAbsent(present map[string]bool, kept []Part) error {
	dependencies, _ := annotations.Dependencies(p.Annotations) // this package wrote them
	dependencies = slices.DeleteFunc(dependencies, func(d annotations.Dependency) bool {
		return slices.ContainsFunc(kept, func(other Part) bool { return other.Suspended && other.id() == idOf(d.Kind, d.Name) })
	})
	for i, d := range dependencies {
		dependencies[i].Optional = d.Optional || !present[idOf(d.Kind, d.Name)]
	}
	after := annotations.FormatDependencies(dependencies)
	if after == p.Annotations[annotations.After] {
		return nil
	}
	return p.Edit(func(object map[string]any) error {
		return unstructured.SetNestedField(object, after, "metadata", "annotations", annotations.After)
	})
}

// checkHandover refuses to give a fresh service a volume that the files take away from a kept one, as after a rename. Both would write to it.
func (s Selection) checkHandover(converted, deployed []Part) error {
	for _, old := range deployed {
		if old.Pod == nil || old.Kind == kindJob || !s.Kept[old.Service] {
			continue
		}
		for _, target := range writers.Of(&old.Pod.Spec) {
			for _, service := range sortedKeys(s.Fresh) {
				if !writes(converted, service, target) || writes(deployed, service, target) || writes(converted, old.Service, target) {
					continue
				}
				remedy := "deploy both services"
				if slices.Contains(s.Orphans, old.Service) {
					remedy = "remove " + old.Service + " with `peer compose up --remove-orphans`"
				}
				return fmt.Errorf("%s takes over %s, but %s would stay and write to it too: %s; nothing was changed",
					service, target, old.Service, remedy)
			}
		}
	}
	return nil
}

func writes(parts []Part, service string, target writers.Target) bool {
	return slices.ContainsFunc(parts, func(p Part) bool {
		return p.Service == service && p.Pod != nil && slices.ContainsFunc(writers.Of(&p.Pod.Spec), target.Overlaps)
	})
}
