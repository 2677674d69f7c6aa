package diagnose

import (
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"

	"shoal/internal/rules/filleddisk"
	"shoal/peer/health/problems"
)

// filledDiskFor is how long a node reports that a pod has filled its disk.
const filledDiskFor = time.Hour

// filledDiskStep is the advice for a pod that has filled a disk.
const filledDiskStep = "Make the pod write less, or give it a claim for that data. Then deploy it again, or delete the evicted pods."

// pausedStep is the advice for a pod that is paused for disk space.
func pausedStep(pod *corev1.Pod) string {
	return fmt.Sprintf("Delete files in that volume (peer exec -it -n %s %s -- sh still works), delete the pod with its claim, or free other "+
		"space (peer df %s). The pod then continues automatically.", pod.Namespace, pod.Name, pod.Spec.NodeName)
}

func pausedForDiskSpace(pod *corev1.Pod) (diagnosis, bool) {
	condition := filleddisk.Paused(pod)
	if condition == nil {
		return diagnosis{}, false
	}
	return diagnosis{
		stage: ready, sign: Fails, reason: "is paused, because its volume fills the disk of node " + pod.Spec.NodeName, word: "Paused",
		code: filleddisk.ReasonPaused, detail: sentence(condition.Message), step: pausedStep(pod),
	}, true
}

// lastFillers returns the pod that has filled each node's disk last, if that was recently. A paused pod comes first.
func (e *evaluation) lastFillers() map[string]*corev1.Pod {
	if e.fillers != nil {
		return e.fillers
	}
	e.fillers = map[string]*corev1.Pod{}
	for _, pod := range all[*corev1.Pod](e.content) {
		condition, other := filleddisk.Of(pod), e.fillers[pod.Spec.NodeName]
		if other != nil && filleddisk.Paused(other) != nil {
			continue
		}
		if filleddisk.Paused(pod) != nil {
			e.fillers[pod.Spec.NodeName] = pod
			continue
		}
		if condition == nil || e.At.Sub(condition.LastTransitionTime.Time) >= filledDiskFor {
			continue
		}
		if other == nil || filleddisk.Of(other).LastTransitionTime.Before(&condition.LastTransitionTime) {
			e.fillers[pod.Spec.NodeName] = pod
		}
	}
	return e.fillers
}

// filledDisk is the problem of a node whose disk a pod has filled, or nil. The eviction or the pause spares the Node a condition for it.
func (e *evaluation) filledDisk(node *corev1.Node) *finding {
	pod := e.lastFillers()[node.Name]
	if pod == nil {
		return nil
	}
	condition, verb, step := filleddisk.Of(pod), "evicted", filledDiskStep
	if paused := filleddisk.Paused(pod); paused != nil {
		condition, verb, step = paused, "paused", pausedStep(pod)
	}
	predicate := fmt.Sprintf("has %s pod %s/%s, which filled its disk", verb, pod.Namespace, pod.Name)
	f := newFinding(problems.AlertDiskFilled.Name, refOf(kindNode, node), "DiskFilled", predicate)
	f.explained(sentence(condition.Message), step)
	f.Since = condition.LastTransitionTime.Time
	f.Host = node.Name
	return f
}
