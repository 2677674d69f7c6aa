package api

import (
	"context"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apiserver/pkg/admission"
	"k8s.io/apiserver/pkg/authentication/user"
	apiwarning "k8s.io/apiserver/pkg/warning"
	"k8s.io/kubernetes/pkg/apis/core"

	"shoal/internal/rules/deadlines"
	"shoal/internal/warning"
)

// nodeDataName is the admission plugin's name.
const nodeDataName = "NodeDataWarnings"

// nodeData warns the user who deletes a Node, or taints it as out of service, of the pods that its host may still run, and of the data that is
// only there. It refuses nothing.
type nodeData struct {
	*admission.Handler
	warnings func(ctx context.Context, node string) []string
}

func newNodeData(config *Config) nodeData {
	return nodeData{admission.NewHandler(admission.Delete, admission.Update), config.NodeDeletionWarnings}
}

// Validate implements admission.ValidationInterface.
func (n nodeData) Validate(ctx context.Context, a admission.Attributes, _ admission.ObjectInterfaces) error {
	node, isNode := a.GetOldObject().(*core.Node)
	if !isNode || a.GetUserInfo().GetName() == user.APIServerUser { // the peers' own commands have checked
		return nil
	}
	switch updated, isUpdate := a.GetObject().(*core.Node); {
	case isUpdate && (isOutOfService(node) || !isOutOfService(updated)):
		return nil
	case isUpdate:
		apiwarning.AddWarning(ctx, "", warning.Inherent.Textf("the host of node %s may still run its pods: make sure that it is off. Once the node "+
			"is unreachable, singleton pods are replaced after %s, and pinned pods at once", node.Name, deadlines.Replace))
	case isReachable(node):
		apiwarning.AddWarning(ctx, "", warning.Inherent.Textf("the host of node %s may still run its pods: singleton pods are replaced after %s, "+
			"and a running peer re-creates the Node", node.Name, deadlines.Removed))
	}
	if n.warnings == nil {
		return nil
	}
	for _, line := range n.warnings(ctx, node.Name) {
		apiwarning.AddWarning(ctx, "", line)
	}
	return nil
}

func isReachable(node *core.Node) bool {
	return slices.ContainsFunc(node.Status.Conditions, func(c core.NodeCondition) bool {
		return c.Type == core.NodeReady && c.Status != core.ConditionUnknown
	})
}

func isOutOfService(node *core.Node) bool {
	return slices.ContainsFunc(node.Spec.Taints, func(t core.Taint) bool {
		return t.Key == corev1.TaintNodeOutOfService && t.Effect == core.TaintEffectNoExecute
	})
}
