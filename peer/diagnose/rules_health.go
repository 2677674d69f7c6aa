package diagnose

import (
	"slices"

	corev1 "k8s.io/api/core/v1"

	"shoal/internal/rules/nodehealth"
)

// healthOf returns the verdict on a node, and whether it describes the node's state. A node that is lost for another reason is just unreachable.
func (p *Snapshot) healthOf(name string) (verdict nodehealth.Verdict, shown bool) {
	verdict = nodehealth.Of(p.indexed().nodes[name])
	return verdict, verdict.Cause.Symptom() != "" && (verdict.HasFailed() || !p.unreachable(name))
}

// healthActions say what the cluster does in each state.
var healthActions = map[nodehealth.State]string{
	"":                    "No pod is moved: the symptom is new, other nodes have it too, or the setting avoid-unhealthy-nodes is off.",
	nodehealth.Recovering: "The node leads no shard, and gets only pods that fit nowhere else.",
	nodehealth.Degraded:   "The node leads no shard, and gets only pods that fit nowhere else.",
	nodehealth.Failed:     "Its replicas move to other nodes. The node is not fenced while that would stop a pod that stays.",
	nodehealth.Fenced:     "The node is fenced like an unreachable one. Pods that cannot move keep running.",
}

func explainHealth(f *finding, verdict nodehealth.Verdict) *finding {
	f.Reason = string(verdict.Cause)
	f.Host = "" // every peer can report it
	return f.explained(healthActions[verdict.State], verdict.Cause.Fix())
}

// harmsRequests reports whether a node's symptom affects pods that are ready.
func harmsRequests(node *corev1.Node) bool {
	return !slices.Contains([]nodehealth.Cause{nodehealth.PodStartsFail, nodehealth.GatewayUnresponsive}, nodehealth.Of(node).Cause)
}

// unhealthyNode is the problem of the first of some nodes that has a symptom, or nil.
func (e *evaluation) unhealthyNode(names ...string) *finding {
	for _, name := range names {
		if _, shown := e.healthOf(name); shown {
			return e.node(e.nodes[name])
		}
	}
	return nil
}

// diskProblem is the key of a node's problem if the node's disk is the cause, and otherwise "".
func (e *evaluation) diskProblem(name string) string {
	causes := []nodehealth.Cause{nodehealth.DiskFailed, nodehealth.DiskStalled, nodehealth.DiskSlow}
	if f := e.unhealthyNode(name); f != nil && slices.Contains(causes, nodehealth.Cause(f.Reason)) {
		return f.Key()
	}
	return ""
}
