package annotations

import (
	"fmt"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
)

// workload is an object that makes pods, or a pod.
type workload struct {
	kind      string // "" for a pod or ReplicaSet
	meta, pod *metav1.ObjectMeta
	spec      *corev1.PodSpec
}

// workloadOf takes a CronJob for the Jobs that it makes.
func workloadOf(object runtime.Object) (workload, bool) {
	of := func(kind string, meta *metav1.ObjectMeta, template *corev1.PodTemplateSpec) (workload, bool) {
		return workload{kind, meta, &template.ObjectMeta, &template.Spec}, true
	}
	switch o := object.(type) {
	case *corev1.Pod:
		return workload{"", &o.ObjectMeta, &o.ObjectMeta, &o.Spec}, true
	case *appsv1.ReplicaSet:
		return of("", &o.ObjectMeta, &o.Spec.Template)
	case *appsv1.Deployment:
		return of(Deployment, &o.ObjectMeta, &o.Spec.Template)
	case *appsv1.StatefulSet:
		return of(StatefulSet, &o.ObjectMeta, &o.Spec.Template)
	case *appsv1.DaemonSet:
		return of(DaemonSet, &o.ObjectMeta, &o.Spec.Template)
	case *batchv1.Job:
		return of(Job, &o.ObjectMeta, &o.Spec.Template)
	case *batchv1.CronJob:
		return of(Job, &o.Spec.JobTemplate.ObjectMeta, &o.Spec.JobTemplate.Spec.Template)
	}
	return workload{}, false
}

// misplaced is the error for a pod's annotation that only the workload has.
func (w workload) misplaced(key string) error {
	_, own := w.meta.Annotations[key]
	if _, inPod := w.pod.Annotations[key]; own && !inPod {
		return fmt.Errorf("%s has no effect on a workload: move it to the pod template's metadata.annotations", key)
	}
	return nil
}
