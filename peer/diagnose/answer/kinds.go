package answer

import (
	"cmp"
	"slices"
	"strings"
)

// Kinds are the names of diagnose.Kinds.
var Kinds = []string{
	"Pod", "Node", "Event", "EndpointSlice", "Service", "ReplicationController", "Ingress", "GatewayClass", "Gateway", "HTTPRoute", "GRPCRoute",
	"TLSRoute", "TCPRoute", "UDPRoute", "ClusterNetworkPolicy", "Namespace", "PersistentVolume", "PersistentVolumeClaim", "LimitRange",
	"Deployment", "ReplicaSet", "StatefulSet", "DaemonSet", "ControllerRevision", "Job", "CronJob", "HorizontalPodAutoscaler",
	"PodDisruptionBudget", "NetworkPolicy", "IngressClass", "PriorityClass", "PodGroup", "StorageClass", "CSINode", "CSIDriver",
	"CSIStorageCapacity", "VolumeAttachment", "ResourceClaim", "DeviceClass", "ResourceSlice", "DeviceTaintRule",
}

// shortNames are kubectl's, and a few that people guess.
var shortNames = map[string]string{
	"po": "Pod", "deploy": "Deployment", "sts": "StatefulSet", "ds": "DaemonSet", "rs": "ReplicaSet", "cj": "CronJob", "rc": "ReplicationController",
	"svc": "Service", "ing": "Ingress", "pvc": "PersistentVolumeClaim", "no": "Node",
	"hpa": "HorizontalPodAutoscaler", "gtw": "Gateway", "ns": "Namespace",
	"pv": "PersistentVolume", "netpol": "NetworkPolicy", "pdb": "PodDisruptionBudget", "sc": "StorageClass",
}

// Plural returns the resource name of a kind.
func Plural(kind string) string {
	switch kind = strings.ToLower(kind); {
	case strings.HasSuffix(kind, "s"):
		return kind + "es"
	case strings.HasSuffix(kind, "y") && !strings.HasSuffix(kind, "ay"):
		return strings.TrimSuffix(kind, "y") + "ies"
	}
	return kind + "s"
}

// KindNamed resolves a kind as kubectl takes it: singular, plural or short, with or without its group. It is empty for other words.
func KindNamed(word string) string {
	word, _, _ = strings.Cut(strings.ToLower(word), ".")
	word = cmp.Or(shortNames[word], word)
	for _, kind := range Kinds {
		if strings.EqualFold(word, kind) || word == Plural(kind) {
			return kind
		}
	}
	return ""
}

// Namespaced reports whether objects of one of the Kinds are in a namespace.
func Namespaced(kind string) bool {
	return !strings.HasSuffix(kind, "Class") && !slices.Contains([]string{
		"Node", "Namespace", "PersistentVolume", "ClusterNetworkPolicy", "CSINode", "CSIDriver", "VolumeAttachment", "ResourceSlice",
		"DeviceTaintRule",
	}, kind)
}
