package annotations

import (
	"fmt"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/runtime"
)

// TakenBy returns the Service whose own records go before an extra name, "" if there is none: the Service of that name, or a headless Service
// whose pods have the names below it. lookup returns a Service of the same namespace, or nil.
func TakenBy(name string, lookup func(name string) *corev1.Service) string {
	last := name[strings.LastIndexByte(name, '.')+1:]
	if s := lookup(last); s != nil && (last == name || s.Spec.ClusterIP == corev1.ClusterIPNone) {
		return last
	}
	return ""
}

// CheckNames says, one problem a line, which of [Names] cannot be served.
func CheckNames(object runtime.Object) error {
	s, ok := object.(*corev1.Service)
	if !ok {
		return nil
	}
	names, err := ExtraNames(s.Annotations)
	if len(names) > 0 && s.Spec.Type == corev1.ServiceTypeExternalName {
		return fmt.Errorf("%s has no effect on a Service of type ExternalName", Names)
	}
	return err
}
