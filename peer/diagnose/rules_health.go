package diagnose

import (
	"slices"

	corev1 "k8s.io/api/core/v1"

	"shoal/internal/rules/fencing"
	"shoal/internal/rules/nodehealth"
	"shoal/placement"
)

// healthOf returns the verdict on a node, and whether it describes the node's state. A node that is lost for another reason is just unreachable.
func (p *Snapshot) healthOf(name string) (verdict nodehealth.Verdict, shown bool) {
	verdict = nodehealth.Of(p.indexed().nodes[name])
	return verdict, verdict.Cause.Symptom() != "" && (verdict.HasFailed() || !p.unreachable(name))
}

// healthActions say what the cluster does in each state.
var healthActions = map[nodehealth.State]string{
	nodehealth.Recovering: "The node leads no shard, and gets only pods that fit nowhere else.",
	nodehealth.Degraded:   "The node leads no shard, and gets only pods that fit nowhere else.",
	nodehealth.Failed:     "Its replicas move to other nodes. The node is not fenced while that would stop a pod that stays.",
	nodehealth.Fenced:     "The node is fenced like an unreachable one. Pods that cannot move keep running.",
}

const soleAction = "The node has the only pods of a Service, so it still gets visitors. The pods of that namespace leave together or not at all."

func (e *evaluation) explainHealth(f *finding, node *corev1.Node) *finding {
	verdict := nodehealth.Of(node)
	f.Reason = string(verdict.Cause)
	f.Host = "" // every peer can report it
	var details []string
	for _, cause := range verdict.Causes()[1:] {
		if cause.Symptom() != "" {
			details = append(details, "Also, "+cause.Symptom()+".")
		}
	}
	details = append(details, healthActions[verdict.State])
	if verdict.Sole && verdict.IsActedOn() {
		details = append(details, soleAction)
	}
	details = append(details, heldBack(verdict))
	step := verdict.Cause.Fix()
	if verdict.Hold == nodehealth.HoldFollowed {
		details = append(details, e.arrivals(node.Name, verdict.Since))
		step = "Limit or stop the pod that causes the load. If there is none: " + step
	}
	return f.explained(sentences(details...), step)
}

// heldBack says why the cluster does not do more.
func heldBack(verdict nodehealth.Verdict) string {
	switch reason := verdict.Hold.Reason(); {
	case reason != "" && verdict.IsActedOn():
		return "The node is not fenced, because " + reason + "."
	case reason != "":
		return "No pod is moved, because " + reason + "."
	case verdict.State == "":
		return "No pod is moved."
	}
	return ""
}

// arrivals names the replicas of a node that were created from a Unix time on, as far as the user may list them.
func (e *evaluation) arrivals(node string, since int64) string {
	const named = 5
	var names []string
	for _, pod := range all[*corev1.Pod](e.content) {
		if pod.Spec.NodeName == node && pod.CreationTimestamp.Unix() >= since && fencing.IsReplica(pod) && placement.Active(pod) {
			names = append(names, pod.Namespace+"/"+pod.Name)
		}
	}
	if len(names) == 0 {
		return ""
	}
	slices.Sort(names)
	if len(names) > named {
		names = append(names[:named], "others")
	}
	return "It came with " + join(names) + "."
}

// harmsRequests reports whether a node's symptom affects pods that are ready.
func harmsRequests(node *corev1.Node) bool {
	return slices.ContainsFunc(nodehealth.Of(node).Causes(), func(cause nodehealth.Cause) bool {
		return cause != nodehealth.PodStartsFail && cause != nodehealth.GatewayUnresponsive
	})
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
