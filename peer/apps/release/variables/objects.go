package variables

import (
	"cmp"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/utils/ptr"

	"shoal/internal/rules/annotations"
	"shoal/internal/rules/composepod"
	"shoal/internal/rules/delivery"
	"shoal/peer/wire/releaseapi/manifest"
)

// JobAnnotation is on a Job, with the hash of the release for which the Job runs.
const JobAnnotation = "compose.shoal.io/release-hash"

// JobHash stands for the hash of a release whose variables were applied without its files. secrets are the names of its immutable Secrets.
func JobHash(salt []byte, shape string, secrets []string) string {
	return Hash(salt, []any{shape, slices.Sorted(slices.Values(secrets))})
}

// JobName names the Job of a service after a release's hash.
func JobName(service, hash string) string { return service + "-" + hash[:8] }

// Stem is a name without the hash at its end.
func Stem(name string) string { return name[:max(0, strings.LastIndexByte(name, '-'))] }

// VolumeHash is the end of the name of a pod's volume.
func VolumeHash(hint string, source corev1.VolumeSource) string {
	return Hash(nil, []any{hint, source})[:6]
}

// release is a copy of the objects of a Compose project.
type release struct {
	// others are the objects but for the immutable Secrets, which are named after their content.
	others  []manifest.Object
	secrets map[string]*corev1.Secret
	units   []*unit
}

// unit is what one usage describes: a workload with its environment, or a Secret that is no workload's environment.
type unit struct {
	id, service string
	workload    manifest.Object
	pod         *corev1.PodTemplateSpec // nil without a workload
	secret      *corev1.Secret          // nil for a workload without an environment
	usage       *Usage
}

func readRelease(objects []manifest.Object) (*release, error) {
	r := &release{secrets: map[string]*corev1.Secret{}}
	var secrets []*corev1.Secret
	for _, o := range objects {
		if o.Kind() != manifest.Secret || o.Object["immutable"] != true {
			r.others = append(r.others, manifest.Object{Source: o.Source, Unstructured: o.DeepCopy()})
			continue
		}
		secret := &corev1.Secret{}
		if err := runtime.DefaultUnstructuredConverter.FromUnstructured(o.Object, secret); err != nil {
			return nil, err
		}
		r.secrets[secret.Name] = secret
		secrets = append(secrets, secret)
	}
	for _, o := range r.others {
		pod := delivery.PodOf(o.Unstructured)
		if service := o.GetLabels()[composepod.ServiceLabel]; service != "" && pod != nil && len(pod.Spec.Containers) > 0 {
			container := pod.Spec.Containers[0]
			container.VolumeMounts = nil // `peer restart` delivers edited files
			r.units = append(r.units, &unit{
				id: Hash(nil, []any{o.Ref(), container}), service: service, workload: o, pod: pod, secret: r.secrets[EnvironmentOf(container)],
			})
		}
	}
	for _, secret := range secrets {
		if !slices.ContainsFunc(r.units, func(u *unit) bool { return u.secret == secret }) {
			r.units = append(r.units, &unit{id: secret.Name, service: secret.Labels[composepod.ServiceLabel], secret: secret})
		}
	}
	return r, nil
}

// EnvironmentOf returns the name of the Secret with a container's environment, or "".
func EnvironmentOf(container corev1.Container) string {
	for _, from := range container.EnvFrom {
		if from.SecretRef != nil {
			return from.SecretRef.Name
		}
	}
	for _, env := range container.Env {
		if env.ValueFrom != nil && env.ValueFrom.SecretKeyRef != nil {
			return env.ValueFrom.SecretKeyRef.Name
		}
	}
	return ""
}

// idsOf returns the IDs of a target's workload and Secret. An undo drops a Job, and keeps its Secret.
func (r *release) idsOf(t Target) (ids []string) {
	for _, u := range r.units {
		if u.pod != nil && u.service == t.Service && EnvironmentOf(u.pod.Spec.Containers[0]) == t.Secret {
			ids = append(ids, u.id)
		}
	}
	if r.secrets[t.Secret] != nil {
		ids = append(ids, t.Secret)
	}
	return ids
}

// environment returns the deployed values, by their names in the container.
func (u *unit) environment() map[string]string {
	if u.secret == nil {
		return nil
	}
	values := Read(u.secret.Data)
	for name, key := range u.usage.Keys {
		values[name] = values[key]
		delete(values, key)
	}
	return values
}

// replaceSecret gives a unit a Secret with other values.
func (r *release) replaceSecret(u *unit, values map[string]string) {
	data, keys := map[string][]byte{}, map[string]string{}
	for name, value := range values {
		keys[name] = cmp.Or(u.usage.Keys[name], name)
		data[keys[name]] = []byte(value)
	}
	old := u.secret
	if old == nil {
		labels := map[string]string{composepod.ProjectLabel: u.workload.GetLabels()[composepod.ProjectLabel], composepod.ServiceLabel: u.service}
		old = &corev1.Secret{
			TypeMeta:   metav1.TypeMeta{APIVersion: "v1", Kind: manifest.Secret.Kind},
			ObjectMeta: metav1.ObjectMeta{Namespace: u.workload.GetNamespace(), Labels: labels}, Immutable: new(true),
		}
	}
	u.secret = old.DeepCopy()
	u.secret.Name = u.usage.Prefix + "-" + Hash([]byte(u.usage.Salt), data)
	u.secret.Data = data
	u.usage.Secret = u.secret.Name
	delete(r.secrets, old.Name)
	r.secrets[u.secret.Name] = u.secret
	if u.pod != nil {
		SetEnvironment(&u.pod.Spec.Containers[0], u.secret.Name, keys)
	}
	for _, other := range r.units {
		if other.pod != nil && u.usage.Source != "" && remount(&other.pod.Spec, u.usage.Source, old.Name, u.secret.Name) {
			r.secrets[old.Name] = old
		}
	}
}

// SetEnvironment gives a container the variables of a Secret. keys are the Secret's, by the names of the variables.
func SetEnvironment(container *corev1.Container, name string, keys map[string]string) {
	secret := corev1.LocalObjectReference{Name: name}
	container.EnvFrom = nil
	container.Env = nil
	direct := true
	for variable, key := range keys {
		direct = direct && variable == key
		from := &corev1.EnvVarSource{SecretKeyRef: &corev1.SecretKeySelector{LocalObjectReference: secret, Key: key}}
		container.Env = append(container.Env, corev1.EnvVar{Name: variable, ValueFrom: from})
	}
	slices.SortFunc(container.Env, func(a, b corev1.EnvVar) int { return cmp.Compare(a.Name, b.Name) })
	if direct { // names such as Logging:Level cannot be keys of a Secret
		container.Env = nil
		container.EnvFrom = []corev1.EnvFromSource{{SecretRef: &corev1.SecretEnvSource{LocalObjectReference: secret}}}
	}
}

// remount moves the volumes of a secret or a config to another Secret. It reports whether the pod also has the old Secret for a mounted file.
func remount(pod *corev1.PodSpec, source, from, to string) (stillUsed bool) {
	for i := range pod.Volumes {
		volume := &pod.Volumes[i]
		name := volume.Name
		if ptr.Deref(volume.Secret, corev1.SecretVolumeSource{}).SecretName != from {
			continue
		}
		if name != Stem(name)+"-"+VolumeHash(source, volume.VolumeSource) {
			stillUsed = true
			continue
		}
		volume.Secret.SecretName = to
		volume.Name = Stem(name) + "-" + VolumeHash(source, volume.VolumeSource)
		for j, mount := range pod.Containers[0].VolumeMounts {
			if mount.Name == name {
				pod.Containers[0].VolumeMounts[j].Name = volume.Name
			}
		}
	}
	slices.SortFunc(pod.Volumes, func(a, b corev1.Volume) int { return cmp.Compare(a.Name, b.Name) })
	return stillUsed
}

// renameJobs has the Jobs run again, as each change of a release does.
func (r *release) renameJobs() {
	var secrets []string
	for name := range r.secrets {
		secrets = append(secrets, name)
	}
	names := map[string]string{}
	for _, u := range r.units {
		if u.pod != nil && u.workload.Kind() == manifest.Job {
			hash := JobHash([]byte(u.usage.Salt), u.usage.Shape, secrets)
			names[u.workload.GetName()] = JobName(u.service, hash)
			u.workload.SetName(JobName(u.service, hash))
			_ = unstructured.SetNestedField(u.workload.Object, hash, "metadata", "annotations", JobAnnotation) // it has labels, so metadata is a map
		}
	}
	for _, o := range r.others {
		for _, parent := range [][]string{nil, {"spec", "jobTemplate"}} {
			path := slices.Concat(parent, []string{"metadata", "annotations", annotations.After})
			dependencies, _ := annotations.Dependencies(map[string]string{annotations.After: o.Text(path...)}) // the converter wrote them
			for i, d := range dependencies {
				if d.Kind == annotations.Job && names[d.Name] != "" {
					dependencies[i].Name = names[d.Name]
					_ = unstructured.SetNestedField(o.Object, annotations.FormatDependencies(dependencies), path...) // the field exists
				}
			}
		}
	}
}

// objects returns the release with the changes to its units.
func (r *release) objects() ([]manifest.Object, error) {
	for _, u := range r.units {
		if u.pod == nil {
			continue
		}
		template, err := runtime.DefaultUnstructuredConverter.ToUnstructured(u.pod)
		if err == nil {
			err = unstructured.SetNestedMap(u.workload.Object, template, delivery.TemplatePath(u.workload.GetKind())...)
		}
		if err != nil {
			return nil, err
		}
	}
	objects := slices.Clone(r.others)
	for _, secret := range r.secrets {
		fields, err := runtime.DefaultUnstructuredConverter.ToUnstructured(secret)
		if err != nil {
			return nil, err
		}
		objects = append(objects, manifest.Object{Unstructured: &unstructured.Unstructured{Object: fields}})
	}
	slices.SortFunc(objects, manifest.Order)
	return objects, nil
}
