package composepod

import (
	"strconv"

	corev1 "k8s.io/api/core/v1"
)

// ReplicaClaimAnnotation is on the claim template of an ephemeral volume, with the name of a claim. A ReplicaSet gives each of its pods one of
// the claims that [ReplicaClaim] names in place of that volume, and the pod's successor gets the same. A pod without one keeps the ephemeral
// volume, so that two replicas never share what is private to each, also with a leader of version 0.7.
const ReplicaClaimAnnotation = "compose.shoal.io/replica-claim"

// FirstReplicaClaim reads [ReplicaClaimAnnotation]. It returns "" for other volumes.
func FirstReplicaClaim(v corev1.VolumeSource) string {
	if v.Ephemeral == nil || v.Ephemeral.VolumeClaimTemplate == nil {
		return ""
	}
	return v.Ephemeral.VolumeClaimTemplate.Annotations[ReplicaClaimAnnotation]
}

// ReplicaClaim names the claim of the replica with an index from 0. The first is the claim that a single replica mounts.
func ReplicaClaim(first string, index int) string {
	if index == 0 {
		return first
	}
	return first + "-" + strconv.Itoa(index+1)
}
