package annotations

import (
	"fmt"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/runtime"
)

// CheckAllPorts says why [AllPorts] will not do what its author expects.
func CheckAllPorts(object runtime.Object) error {
	s, ok := object.(*corev1.Service)
	if !ok {
		return nil
	}
	switch all, err := HasAllPorts(s.Annotations); {
	case !all:
		return err
	case s.Spec.Type == corev1.ServiceTypeExternalName || s.Spec.ClusterIP == corev1.ClusterIPNone:
		return fmt.Errorf("%s has no effect on a Service without a cluster IP, whose name already reaches all ports", AllPorts)
	case s.Spec.SessionAffinity == corev1.ServiceAffinityClientIP:
		return fmt.Errorf("%s: sessionAffinity applies only to the ports in spec.ports", AllPorts)
	}
	return nil
}
