package node

import (
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
)

// Inherit adds a former node's labels, annotations, taints and cordon to the new one, which wins where both have something. What the
// cluster wrote by itself is left behind: taints of node.kubernetes.io, and our own annotations.
func Inherit(node, former *corev1.Node) *corev1.Node {
	if former == nil {
		return node
	}
	node = node.DeepCopy()
	node.Labels = under(former.Labels, node.Labels)
	node.Annotations = under(former.Annotations, node.Annotations)
	node.Spec.Unschedulable = former.Spec.Unschedulable
	for _, taint := range former.Spec.Taints {
		has := slices.ContainsFunc(node.Spec.Taints, func(own corev1.Taint) bool { return own.MatchTaint(&taint) })
		if !has && !strings.HasPrefix(taint.Key, "node.kubernetes.io/") {
			node.Spec.Taints = append(node.Spec.Taints, taint)
		}
	}
	return node
}

func under(former, now map[string]string) map[string]string {
	merged := map[string]string{}
	for key, value := range former {
		if !strings.HasPrefix(key, "shoal.io/") {
			merged[key] = value
		}
	}
	maps.Copy(merged, now)
	return merged
}
