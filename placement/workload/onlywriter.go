package workload

import (
	"slices"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"shoal/internal/rules/exits"
	"shoal/internal/rules/fencing"
	"shoal/internal/rules/onewriter"
	"shoal/internal/rules/protocol"
	"shoal/placement"
)

// stopsFirst reports whether the old pods must be gone before the current set gets one. A rolling update that has begun is finished as one: its
// old pod may be the only one that works.
func (r *rollout) stopsFirst() bool {
	template := &r.seen.Spec.Template
	switch {
	case r.seen.Spec.Strategy.Type == appsv1.RecreateDeploymentStrategyType:
		return true
	case r.current != nil && r.current.size() > 0:
		return false
	case r.current != nil: // in a rollback it is not the Deployment's
		template = &r.current.want.Spec.Template
	}
	return len(onewriter.Written(r.seen, &template.Spec)) > 0 ||
		onewriter.OverlapsOnlyIfListening(r.seen) && onewriter.AreWorkers(podsOf(r.view, r.seen))
}

// podsOf returns the pods of a Deployment that have not finished.
func podsOf(v *placement.View, d *appsv1.Deployment) (pods []*corev1.Pod) {
	for _, set := range v.ReplicaSets.Of(d.UID) {
		for _, p := range v.PodsOf(set.UID) {
			if !placement.Finished(p.Object) && !exits.IsTombstone(p.Object) {
				pods = append(pods, p.Object)
			}
		}
	}
	return pods
}

// needsFencing reports whether the pod of a set is the only writer of storage that nothing else keeps from its successor. A claim for one node
// gets its pod fenced anyway.
func needsFencing(v *placement.View, object metav1.Object) bool {
	set, isSet := object.(*appsv1.ReplicaSet)
	if !isSet || !onewriter.Applies(set, v.DeploymentOf(set)) {
		return false
	}
	return len(onewriter.Shared(&set.Spec.Template.Spec, func(name string) bool {
		claim, known := v.Claims.Get(set.Namespace, name)
		return known && !fencing.IsForOneNode(claim) && isSharedClaim(v, set.Namespace, name)
	})) > 0
}

// upgradeRecheck is how often a running pod that needs fencing asks whether the last node has been upgraded.
const upgradeRecheck = 30 * time.Second

// markOnlyWriter keeps fencing.OnlyWriter up to date on the pods that stay, for example after a change of the replicas. It writes through the
// status, which keeps annotations: an admission policy that refuses an update of the pod would block the whole plan.
func (r *replicas) markOnlyWriter(v *placement.View, plan *placement.Plan, now time.Time) {
	for _, p := range r.active {
		marked := p.Object.Annotations[fencing.OnlyWriter] == "true"
		isOver := exits.IsFinal(p.Object) || exits.IsTombstone(p.Object)
		if marked == r.onlyWriter || r.deleted[p] || isOver || !metav1.IsControlledBy(p.Object, r.object) {
			continue
		}
		// For 0.7: a pod that runs is not exposed to the restarts of the upgrade, which could get it fenced.
		if r.onlyWriter && slices.ContainsFunc(v.Nodes(), predatesOnlyWriters) {
			plan.RecheckAt(now.Add(upgradeRecheck))
			return
		}
		want := p.Object.DeepCopy()
		fencing.SetOnlyWriter(want, r.onlyWriter)
		plan.Add(placement.Updating(placement.UpdateStatus, p.Object, want))
	}
}

func predatesOnlyWriters(n *placement.Node) bool {
	if n.Object == nil {
		return false
	}
	level := protocol.OfNode(n.Object)
	return level != 0 && level < protocol.OnlyWriters.Needs // a Node that no peer runs has no level
}
