package guest

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	kubeletapis "k8s.io/kubelet/pkg/apis"
)

// MaySet reports whether a guest may give itself a label. It may not set those that NodeRestriction refuses to a kubelet, nor Shoal's own: workloads
// rely on them to find the nodes that an administrator has chosen.
func MaySet(key string) bool {
	domain, _, qualified := strings.Cut(key, "/")
	within := func(parent string) bool { return qualified && strings.HasSuffix("."+domain, "."+parent) }
	return !within("shoal.io") && !within(corev1.LabelNamespaceNodeRestriction) &&
		(!within("kubernetes.io") && !within("k8s.io") || kubeletapis.IsKubeletLabel(key))
}

// CheckLabels returns an error for the first label that a guest may not give itself.
func CheckLabels(labels map[string]string) error {
	for _, key := range slices.Sorted(maps.Keys(labels)) {
		if !MaySet(key) {
			return fmt.Errorf("a guest cannot give itself the label %s: an administrator can, with `peer label node`", key)
		}
	}
	return nil
}
