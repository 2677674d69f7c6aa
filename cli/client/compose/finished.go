package compose

import (
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"

	"shoal/internal/rules/delivery"
)

// KeepPlacement gives a service that has exited its deployed pod, if the new pod would only be placed differently. Another service or a new
// default can cause that, and must not run it again. It reports whether it has changed the part.
func (p *Part) KeepPlacement(deployed Part) (kept bool, err error) {
	if p.Ref != deployed.Ref || p.Pod == nil || deployed.Pod == nil || p.Kind == kindJob || equality.Semantic.DeepEqual(p.Pod, deployed.Pod) {
		return false, nil
	}
	was, is := (&Workload{PodTemplateSpec: *deployed.Pod}).pin(), (&Workload{PodTemplateSpec: *p.Pod}).pin()
	if was != "" && is != "" && was != is || !equality.Semantic.DeepEqual(withoutNeighbors(p.Pod), withoutNeighbors(deployed.Pod)) {
		return false, nil
	}
	old, err := runtime.DefaultUnstructuredConverter.ToUnstructured(deployed.Pod)
	if err != nil {
		return false, err
	}
	return true, p.Edit(func(object map[string]any) error { return unstructured.SetNestedMap(object, old, "spec", "template") })
}

// withoutNeighbors returns a pod without what it gets from the services that share its volumes: their group, node and claims, and the order
// of their deliveries.
func withoutNeighbors(pod *corev1.PodTemplateSpec) *corev1.PodTemplateSpec {
	constraints := slices.DeleteFunc((&Workload{PodTemplateSpec: *pod}).requirements(""), func(r corev1.NodeSelectorRequirement) bool {
		return r.Key == corev1.LabelHostname && r.Operator == corev1.NodeSelectorOpIn && len(r.Values) == 1
	})
	pod = pod.DeepCopy()
	delete(pod.Labels, groupLabel)
	delete(pod.Annotations, delivery.StepsAnnotation)
	affinity := &corev1.Affinity{NodeAffinity: &corev1.NodeAffinity{RequiredDuringSchedulingIgnoredDuringExecution: &corev1.NodeSelector{
		NodeSelectorTerms: []corev1.NodeSelectorTerm{{MatchExpressions: constraints}},
	}}}
	if pod.Spec.Affinity != nil {
		affinity.PodAntiAffinity = pod.Spec.Affinity.PodAntiAffinity
	}
	pod.Spec.Affinity = affinity
	pod.Spec.Volumes = slices.DeleteFunc(pod.Spec.Volumes, func(v corev1.Volume) bool {
		return v.PersistentVolumeClaim != nil && !slices.ContainsFunc(pod.Spec.Containers, func(c corev1.Container) bool {
			return slices.ContainsFunc(c.VolumeMounts, func(m corev1.VolumeMount) bool { return m.Name == v.Name })
		})
	})
	return pod
}
