package noderpc

import (
	corev1 "k8s.io/api/core/v1"
)

// PullPath makes a node get the images of a pod that is about to move there. It takes a PullRequest, and the response is empty.
const PullPath = "/pull"

// PullRequest has the arguments of pods.Images.Prefetch.
type PullRequest struct {
	Pod    corev1.Pod `json:"pod"`
	DryRun bool       `json:"dryRun,omitempty"`
}
