package node

import (
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
)

// Inherit adds a former Node's labels, annotations, taints and cordon to a new Node, whose own values take precedence. It omits what the
// cluster set itself: taints under node.kubernetes.io, and labels and annotations under shoal.io.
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
