package annotations

import (
	"errors"
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
)

// CheckAfter says, one problem a line, why the gate and the annotation [After] will not work together.
func CheckAfter(object runtime.Object) error {
	w, ok := workloadOf(object)
	if !ok || metav1.GetControllerOfNoCopy(w.meta) != nil && w.kind == "" { // the pod's workload has been checked
		return nil
	}
	gated := slices.Contains(w.spec.SchedulingGates, corev1.PodSchedulingGate{Name: After})
	_, annotated := w.meta.Annotations[After]
	_, misplaced := w.pod.Annotations[After]
	switch {
	case !annotated && misplaced:
		return fmt.Errorf("%s has no effect in the pod template: move it to the metadata.annotations of the %s", After, w.kind)
	case !annotated && gated:
		return fmt.Errorf("the pods stay at the scheduling gate %s until the annotation of that name lists what they wait for", After)
	case annotated && !gated:
		return fmt.Errorf("%s has no effect without the pod's schedulingGates: [{name: %s}]", After, After)
	}
	dependencies, err := Dependencies(w.meta.Annotations)
	for _, d := range dependencies {
		if d.Kind == w.kind && d.Name == w.meta.Name {
			return errors.Join(err, fmt.Errorf("%s: %s waits for itself", After, d))
		}
	}
	return err
}
