package rollout

import (
	"errors"
	"fmt"
	"slices"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
)

// Check says, one problem a line, why [OnFailure] will not protect an object as its author expects.
func Check(object runtime.Object) error {
	switch o := object.(type) {
	case *appsv1.Deployment:
		return checkDeployment(o)
	case metav1.Object:
		// ReplicaSets and pods inherit annotations from their owner.
		if _, set := o.GetAnnotations()[OnFailure]; set && metav1.GetControllerOfNoCopy(o) == nil {
			return fmt.Errorf("%s has no effect: only Deployments are rolled back", OnFailure)
		}
	}
	return nil
}

func checkDeployment(d *appsv1.Deployment) error {
	policy, err := Policy(d.Annotations)
	if _, set := d.Spec.Template.Annotations[OnFailure]; set && policy == "" {
		return errors.Join(err, fmt.Errorf("%s has no effect in the pod template: move it to the Deployment's metadata.annotations", OnFailure))
	}
	probed := slices.ContainsFunc(d.Spec.Template.Spec.Containers, func(c corev1.Container) bool {
		return c.ReadinessProbe != nil || c.StartupProbe != nil
	})
	if policy != "" && !probed && d.Spec.MinReadySeconds == 0 {
		return fmt.Errorf("%s: without a readiness probe or minReadySeconds, any revision that runs for %d s counts as good",
			OnFailure, DefaultMinReadySeconds)
	}
	return err
}
