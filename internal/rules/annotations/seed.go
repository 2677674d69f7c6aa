package annotations

import (
	"errors"
	"fmt"
	"slices"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/runtime"
)

// Seeds reports whether a pod asks for one of its volumes to be seeded, and the volume is of a kind that can be.
func Seeds(pod *corev1.Pod, volume string) bool {
	seeded, _ := SeededVolumes(pod.Annotations) // the API has warned
	return slices.Contains(seeded, volume) && Seedable(&pod.Spec, volume)
}

// Seedable reports whether a pod has a writable claim or an emptyDir of that name.
func Seedable(spec *corev1.PodSpec, name string) bool {
	return slices.ContainsFunc(spec.Volumes, func(v corev1.Volume) bool {
		return v.Name == name && (v.PersistentVolumeClaim != nil && !v.PersistentVolumeClaim.ReadOnly || v.Ephemeral != nil || v.EmptyDir != nil)
	})
}

// CheckSeed says, one problem a line, which entries of [Seed] have no effect.
func CheckSeed(object runtime.Object) error {
	w, ok := workloadOf(object)
	if !ok {
		return nil
	}
	var templates []corev1.PersistentVolumeClaim
	if set, ok := object.(*appsv1.StatefulSet); ok {
		templates = set.Spec.VolumeClaimTemplates
	}
	seeded, err := SeededVolumes(w.pod.Annotations)
	errs := []error{w.misplaced(Seed), err}
	for _, name := range seeded {
		if !Seedable(w.spec, name) && !slices.ContainsFunc(templates, func(c corev1.PersistentVolumeClaim) bool { return c.Name == name }) {
			errs = append(errs, fmt.Errorf("%s: the pod has no writable claim or emptyDir named %q", Seed, name))
		}
	}
	return errors.Join(errs...)
}
