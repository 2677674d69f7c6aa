package api

import (
	"context"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apiserver/pkg/admission"
	"k8s.io/apiserver/pkg/authentication/user"
	"k8s.io/kubernetes/pkg/apis/core"
)

// readyNodesName is the admission plugin's.
const readyNodesName = "ReadyNodes"

// readyNodes takes the taint not-ready, which upstream's plugin gives to every new Node, from one that its own peer makes and that is well. A kubelet
// registers before it knows its conditions, a peer does not: the meta leader would write the Node again at once, and every peer read it twice.
type readyNodes struct{ *admission.Handler }

func newReadyNodes() readyNodes { return readyNodes{admission.NewHandler(admission.Create)} }

// Admit implements admission.MutationInterface.
func (readyNodes) Admit(_ context.Context, a admission.Attributes, _ admission.ObjectInterfaces) error {
	if node, ok := a.GetObject().(*core.Node); ok && a.GetUserInfo().GetName() == user.APIServerUser && isWell(node) {
		node.Spec.Taints = slices.DeleteFunc(node.Spec.Taints, func(t core.Taint) bool { return t.Key == corev1.TaintNodeNotReady })
	}
	return nil
}

// isWell reports whether a node is ready, and no other condition holds: those have taints of their own, for which this one stands in.
func isWell(node *core.Node) (ready bool) {
	for _, c := range node.Status.Conditions {
		if c.Type == core.NodeReady {
			ready = c.Status == core.ConditionTrue
		} else if c.Status != core.ConditionFalse {
			return false
		}
	}
	return ready
}
