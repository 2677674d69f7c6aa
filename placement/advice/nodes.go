package advice

import (
	"maps"
	"math"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/utils/ptr"

	"shoal/internal/rules/guest"
	"shoal/internal/rules/hostdata"
	"shoal/placement"
	"shoal/placement/replvol"
)

// ownTaints is the key prefix of the taints that reflect a node's condition.
const ownTaints = "node.kubernetes.io/"

// Healthy returns a copy of a node that is ready and schedulable.
func Healthy(node *corev1.Node) *corev1.Node {
	node = node.DeepCopy()
	node.Spec.Unschedulable = false
	node.Spec.Taints = slices.DeleteFunc(node.Spec.Taints, func(t corev1.Taint) bool { return strings.HasPrefix(t.Key, ownTaints) })
	node.Status.Conditions = []corev1.NodeCondition{{Type: corev1.NodeReady, Status: corev1.ConditionTrue}}
	return node
}

// NewNodeLike returns a healthy node without taints that has the labels and the size of another, and an empty disk that is large enough.
func NewNodeLike(like *corev1.Node, name string) *corev1.Node {
	node := Healthy(like)
	node.Name = name
	node.UID = ""
	node.Spec.Taints = nil
	node.Labels = map[string]string{}
	maps.Copy(node.Labels, like.Labels)
	maps.DeleteFunc(node.Labels, func(key, _ string) bool { return strings.HasPrefix(key, replvol.LabelPrefix) })
	node.Labels[corev1.LabelHostname] = name
	offer := replvol.OfferOf(node)
	offer.Room = math.MaxInt64
	offer.Rebuilding = nil
	node.Annotations = map[string]string{replvol.OfferAnnotation: offer.String()}
	return node
}

// DataNodes returns the nodes to which files can be copied now, sorted by name.
func DataNodes(view *placement.View) (nodes []*corev1.Node) {
	for _, n := range view.Nodes() {
		ready := placement.NodeCondition(n.Object, corev1.NodeReady)
		if ready != nil && ready.Status == corev1.ConditionTrue && !n.Object.Spec.Unschedulable && !guest.Is(n.Object) {
			nodes = append(nodes, n.Object)
		}
	}
	return nodes
}

// WrittenHostPath returns a hostPath in which a pod may keep data, or "". A planned move is more careful than hostdata.Ties, because it can
// ask the user: it also counts the node's own directories, such as /var/log.
func WrittenHostPath(pod *corev1.Pod) string {
	if pod.Annotations[hostdata.SafeToEvict] == "true" {
		return ""
	}
	noData := []corev1.HostPathType{corev1.HostPathSocket, corev1.HostPathCharDev}
	for _, v := range pod.Spec.Volumes {
		if v.HostPath == nil || slices.Contains(noData, ptr.Deref(v.HostPath.Type, "")) {
			continue
		}
		for _, c := range slices.Concat(pod.Spec.InitContainers, pod.Spec.Containers) {
			if slices.ContainsFunc(c.VolumeMounts, func(m corev1.VolumeMount) bool { return m.Name == v.Name && !m.ReadOnly }) {
				return v.HostPath.Path
			}
		}
	}
	return ""
}
