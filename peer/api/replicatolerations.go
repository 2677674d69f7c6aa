package api

import (
	"context"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apiserver/pkg/admission"
	"k8s.io/kubernetes/pkg/apis/core"

	"shoal/internal/rules/fencing"
)

const replicaTolerationsName = "ReplicaTolerations"

// replicaTolerations gives replicas short default tolerations of unready and unreachable nodes. It runs before upstream's DefaultTolerationSeconds,
// which gives all other pods 300 s.
type replicaTolerations struct{ *admission.Handler }

func newReplicaTolerations() replicaTolerations {
	return replicaTolerations{admission.NewHandler(admission.Create, admission.Update)}
}

// Admit implements admission.MutationInterface.
func (replicaTolerations) Admit(_ context.Context, a admission.Attributes, _ admission.ObjectInterfaces) error {
	pod, isPod := a.GetObject().(*core.Pod)
	if !isPod || a.GetSubresource() != "" || !fencing.IsReplica(pod) {
		return nil
	}
	for _, taint := range []string{corev1.TaintNodeNotReady, corev1.TaintNodeUnreachable} {
		if !slices.ContainsFunc(pod.Spec.Tolerations, func(t core.Toleration) bool {
			return (t.Key == taint || t.Key == "") && (t.Effect == core.TaintEffectNoExecute || t.Effect == "")
		}) {
			pod.Spec.Tolerations = append(pod.Spec.Tolerations, core.Toleration{
				Key: taint, Operator: core.TolerationOpExists, Effect: core.TaintEffectNoExecute, TolerationSeconds: new(DefaultTolerationSeconds),
			})
		}
	}
	return nil
}
