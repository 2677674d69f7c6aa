package repair

import (
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"

	"shoal/internal/rules/fencing"
	"shoal/internal/rules/hostdata"
	"shoal/internal/rules/nodehealth"
	"shoal/placement"
	"shoal/placement/replvol"
)

// deletionByHealth is the reason of the event and of the condition DisruptionTarget.
const deletionByHealth = "NodeUnhealthy"

const (
	// shedRecheck is how often the pods of an unhealthy node are checked: their phases and disruption budgets trigger no plan.
	shedRecheck = 2 * time.Second
	// unlimited is the default toleration of a pod that cannot leave an unhealthy node. That node is alive, so an eviction would stop the pod.
	unlimited = (1 << 31) * time.Second
)

// shed plans for a ready node that is unhealthy. A replica leaves it gracefully, and only once its successor has another node.
func (e *evictor) shed(n *placement.Node) {
	verdict := nodehealth.Of(n.Object)
	if !verdict.ShedsVolumes() && !verdict.ShedsPendingPods() {
		return
	}
	e.RecheckAt(e.now.Add(shedRecheck))
	spent := map[*policyv1.PodDisruptionBudget]int32{}
	for _, p := range n.Pods() {
		pod := p.Object
		_, allowed := e.losses.allowed[pod.UID]
		switch {
		case !placement.Active(pod):
		case allowed:
			e.spendBudgets(pod, spent)
			e.delete(pod, false, deletionByHealth, "Moving the pod, because node "+n.Name+" "+verdict.Predicate())
		case !fencing.IsReplica(pod) || hostdata.Ties(pod): // it or its data would be lost, so it moves with no other pod either
		case e.gainsFromLeaving(n, pod, verdict) && (verdict.HasFailed() || e.spendBudgets(pod, spent)):
			e.Replaceable = append(e.Replaceable, pod)
		default:
			e.Bystanders = append(e.Bystanders, pod)
		}
	}
}

func (e *evictor) gainsFromLeaving(n *placement.Node, pod *corev1.Pod, verdict nodehealth.Verdict) bool {
	switch {
	case verdict.HasFailed(): // tolerations apply as if the node had been unreachable since its symptom appeared
		taint := corev1.Taint{Key: corev1.TaintNodeUnreachable, Effect: corev1.TaintEffectNoExecute}
		if c := placement.NodeCondition(n.Object, nodehealth.Condition); c != nil {
			taint.TimeAdded = &c.LastTransitionTime
		}
		at, leaves := toleratedUntil(withDefaultToleration(e.view, pod, e.options.EvictAfter), []corev1.Taint{taint})
		return leaves && !at.After(e.now)
	case pod.Status.Phase != corev1.PodRunning:
		return verdict.ShedsPendingPods() && pod.Status.Phase == corev1.PodPending && pod.Status.PodIP == ""
	case verdict.Has(nodehealth.PacketLoss): // it harms every pod
		return true
	}
	return verdict.ShedsVolumes() && slices.ContainsFunc(pod.Spec.Volumes, func(v corev1.Volume) bool {
		return v.PersistentVolumeClaim != nil && e.isReplicated(pod.Namespace, v.PersistentVolumeClaim.ClaimName)
	})
}

func (e *evictor) isReplicated(namespace, name string) bool {
	claim, known := e.view.Claims.Get(namespace, name)
	if !known {
		return false
	}
	volume, bound := e.view.Volumes.Get("", claim.Spec.VolumeName)
	return bound && volume.Spec.CSI != nil && volume.Spec.CSI.Driver == replvol.Driver
}

// spendBudgets counts a ready pod against its disruption budgets, and reports whether all of them allow its eviction.
func (e *evictor) spendBudgets(pod *corev1.Pod, spent map[*policyv1.PodDisruptionBudget]int32) bool {
	allowed := true
	for _, budget := range e.view.Budgets.In(pod.Namespace) {
		if placement.Ready(pod) && placement.Protects(budget, pod.Labels) {
			spent[budget]++
			allowed = allowed && spent[budget] <= budget.Status.DisruptionsAllowed
		}
	}
	return allowed
}
