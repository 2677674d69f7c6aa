package placement

import (
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
)

type aim struct {
	controller types.UID
	node       string
}

// Aim has the next pods of a controller go to a node if that suits them: one of its pods was evicted in order to get there. There is one aim at
// a time; without a controller there is none.
func (v *View) Aim(controller types.UID, node string) { v.aim = aim{controller, node} }

// AimOf is the node that a pod should go to, nil for any. See Aim.
func (v *View) AimOf(pod *corev1.Pod) *Node {
	if v.aim.controller == "" {
		return nil
	}
	if ref := metav1.GetControllerOfNoCopy(pod); ref == nil || ref.UID != v.aim.controller {
		return nil
	}
	return v.nodes[v.aim.node]
}
