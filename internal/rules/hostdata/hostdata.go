// Package hostdata says which pods keep data in a directory of their node, and must therefore stay on that node. It is pure and portable.
//
// The scheduler knows nothing of what a hostPath holds. So the shard leader evicts no such pod from a failed node, and binds its successor to the
// same node. The Compose converter and the backups use the same definition.
package hostdata

import (
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"shoal/internal/writers"
)

const (
	// SafeToEvict is the annotation by which a pod says that it must stay ("false"), or that it can do without its emptyDirs and host paths
	// ("true"). Charts set it for the cluster autoscaler.
	SafeToEvict = "cluster-autoscaler.kubernetes.io/safe-to-evict"
	// Node is the shard leader's record of where the host paths of a workload are. A Deployment has the name of a node, and a StatefulSet
	// ORDINAL=NODE for each pod, separated by commas.
	Node = "shoal.io/data-node"
	// ComposeNode is on a Deployment or Job of a Compose service that was deployed without a pin. It names the node of the workload's future pods.
	// A pin in the template would restart the service, and run it again if it has finished.
	ComposeNode = "compose.shoal.io/node"
)

// Paths returns the paths on its node in which a pod keeps data.
func Paths(annotations map[string]string, pod *corev1.PodSpec) (paths []string) {
	if annotations[SafeToEvict] == "true" {
		return nil
	}
	for _, target := range writers.Of(pod) {
		if target.IsOnNode() && !slices.Contains(paths, target.Path) {
			paths = append(paths, target.Path)
		}
	}
	return paths
}

// Ties reports whether a pod's data keeps it on its node. The pod of a DaemonSet has no other node to go to.
func Ties(pod *corev1.Pod) bool {
	owner := metav1.GetControllerOfNoCopy(pod)
	return (owner == nil || owner.Kind != "DaemonSet") && len(Paths(pod.Annotations, &pod.Spec)) > 0
}
