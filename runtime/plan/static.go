package plan

import corev1 "k8s.io/api/core/v1"

// The kubelet's annotations of static pods.
const (
	StaticHashAnnotation   = "kubernetes.io/config.hash"
	StaticSourceAnnotation = "kubernetes.io/config.source"
)

// IsStatic reports whether a pod comes from a manifest file on its node. An API client cannot forge that, because it cannot choose a UID.
func IsStatic(pod *corev1.Pod) bool {
	return pod.UID != "" && pod.Annotations[StaticHashAnnotation] == string(pod.UID)
}

// EndedWithHost reports whether a node shutdown has terminated a pod. A static pod then restarts when the node is back.
func EndedWithHost(pod *corev1.Pod) bool {
	return Terminal(pod.Status.Phase) && pod.Status.Reason == ReasonShutdown
}
