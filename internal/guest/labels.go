package guest

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	kubeletapis "k8s.io/kubelet/pkg/apis"
)

const maxLabels = 64

// CheckLabels returns an error for labels that a guest may not give itself: those that NodeRestriction refuses to a kubelet, and Shoal's own.
// Workloads rely on them to find nodes that an administrator has chosen.
func CheckLabels(labels map[string]string) error {
	if len(labels) > maxLabels {
		return fmt.Errorf("a guest can give itself at most %d labels, not %d", maxLabels, len(labels))
	}
	for _, key := range slices.Sorted(maps.Keys(labels)) {
		domain, _, qualified := strings.Cut(key, "/")
		within := func(parent string) bool { return qualified && strings.HasSuffix("."+domain, "."+parent) }
		if within("shoal.io") || within(corev1.LabelNamespaceNodeRestriction) ||
			(within("kubernetes.io") || within("k8s.io")) && !kubeletapis.IsKubeletLabel(key) {
			return fmt.Errorf("a guest cannot give itself the label %s: an administrator can, with `peer label node`", key)
		}
	}
	return nil
}
