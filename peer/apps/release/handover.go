package release

import (
	"context"
	"fmt"
	"slices"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/utils/ptr"

	"shoal/peer/wire/releaseapi"
	"shoal/peer/wire/releaseapi/manifest"
	"shoal/peer/wire/releaseapi/record"
)

// handover finds the workloads whose volume or port another workload of the same revision takes over, as after a rename. They stop in the
// revision's transaction. Pruning would come too late: it waits until their successors are ready.
type handover struct {
	// applied are the revision's workloads as they are written, by UID.
	applied map[types.UID]manifest.Object
	// successors are those that get something that they did not hold before.
	successors []successor
	// replaced are the workloads that were found to stop, and balancers the revision's LoadBalancer Services.
	replaced  []*unstructured.Unstructured
	balancers []corev1.Service
}

type successor struct {
	manifest.Object
	gains manifest.Holdings
}

// note records the write of an object. before is nil for a new one.
func (h *handover) note(before, after *unstructured.Unstructured) {
	o := manifest.Object{Unstructured: after}
	if !manifest.HasPods(o.Kind()) {
		h.noteBalancer(o)
		return
	}
	if h.applied == nil {
		h.applied = map[types.UID]manifest.Object{}
	}
	h.applied[after.GetUID()] = o
	if gains := inUse(o).Without(inUse(manifest.Object{Unstructured: before})); !gains.Empty() {
		h.successors = append(h.successors, successor{Object: o, gains: gains})
	}
}

// inUse returns nothing for a workload that runs no pods.
func inUse(o manifest.Object) manifest.Holdings {
	if o.Unstructured == nil || manifest.Replicas(o) == 0 || hasFinished(o) {
		return manifest.Holdings{}
	}
	return manifest.HoldingsOf(o)
}

func hasFinished(o manifest.Object) bool {
	if o.Kind() == manifest.Job {
		return hasCondition(o.Unstructured, batchv1.JobComplete) || hasCondition(o.Unstructured, batchv1.JobFailed)
	}
	phase := corev1.PodPhase(o.Text("status", "phase"))
	return phase == corev1.PodSucceeded || phase == corev1.PodFailed
}

// runsAlone reports whether a workload's own updates stop the old pod first.
func runsAlone(o manifest.Object) bool {
	return o.Kind() != manifest.Deployment || o.Text("spec", "strategy", "type") == string(appsv1.RecreateDeploymentStrategyType) ||
		len(manifest.SolelyWritten(o)) > 0
}

// takeOver says which successor gets what of a workload's holdings; "" if none does. Pods share a ReadWriteMany claim by design. Rolling
// Deployments share paths and ports of the nodes in their own updates, too.
func (s *session) takeOver(ctx context.Context, old manifest.Object, held manifest.Holdings, successors []successor) (string, error) {
	for _, next := range successors {
		alone := runsAlone(old) || runsAlone(next.Object)
		for _, target := range held.Targets {
			if !slices.ContainsFunc(next.gains.Targets, target.Overlaps) {
				continue
			}
			claim, err := s.claimNamed(ctx, target.Claim)
			if err != nil {
				return "", err
			}
			if target.Claim == "" && alone || claim != nil && !slices.Contains(claim.Spec.AccessModes, corev1.ReadWriteMany) {
				return fmt.Sprintf("%s takes over %s", next.Ref(), target), nil
			}
		}
		for _, port := range held.Ports {
			if alone && slices.Contains(next.gains.Ports, port) {
				return fmt.Sprintf("%s takes over %s", next.Ref(), port), nil
			}
		}
	}
	return "", nil
}

// replacedBy says why a workload that leaves the release has to stop at once; "" if it can wait for the pruning. A workload that was scaled to 0
// by hand counts, so that a rollback starts it again.
func (w writer) replacedBy(ctx context.Context, item record.Item) (string, error) {
	if len(w.handover.successors) == 0 || !manifest.HasPods(item.Key().GroupKind) {
		return "", nil
	}
	live, err := lookUp(ctx, w.objects(resourceOfItem(item), item.Ref), item.Name)
	old := manifest.Object{Unstructured: live}
	if live == nil || hasFinished(old) {
		return "", err
	}
	sets, err := w.replicaSets(ctx)
	if err != nil {
		return "", err
	}
	held := manifest.HoldingsOf(old)
	for i := range sets {
		if set := &sets[i]; metav1.IsControlledBy(set, live) && wantsPods(set) { // an unfinished rollout has pods of an older template
			older := manifest.PodHoldings(&set.Spec.Template.Spec)
			held.Targets = append(held.Targets, older.Targets...)
			held.Ports = append(held.Ports, older.Ports...)
		}
	}
	reason, err := w.takeOver(ctx, old, held, w.handover.successors)
	if reason != "" {
		w.handover.replaced = append(w.handover.replaced, live)
	}
	return reason, err
}

func wantsPods(set *appsv1.ReplicaSet) bool { return ptr.Deref(set.Spec.Replicas, 1) > 0 }

// stopFormerWriters empties the ReplicaSets of Deployments that stay in the release but pass a volume on. Their rolling update would keep the
// old pod until the new one is ready, and the new one may depend on the successor. It does the same for a service whose volumes move to another
// node. It returns the reason for each Deployment.
//
// The write is the server's own. The user was authorized to change the Deployment, which can have the same effect.
func (w writer) stopFormerWriters(ctx context.Context) (map[releaseapi.Ref]string, error) {
	if len(w.handover.applied) == 0 {
		return nil, nil
	}
	sets, err := w.replicaSets(ctx)
	if err != nil {
		return nil, err
	}
	reasons := map[releaseapi.Ref]string{}
	for i := range sets {
		set := &sets[i]
		owner, applied := w.handover.applied[controllerUID(set)]
		if !applied || !wantsPods(set) {
			continue
		}
		passed := manifest.PodHoldings(&set.Spec.Template.Spec).Without(manifest.HoldingsOf(owner))
		reason, err := w.takeOver(ctx, owner, passed, w.handover.successors)
		if err == nil && reason == "" {
			reason, err = w.mustRelocate(ctx, owner, set)
		}
		if err == nil && reason != "" {
			reasons[owner.Ref()] = reason
			options := metav1.PatchOptions{FieldManager: releaseapi.FieldManager, DryRun: dryRunOption(w.dryRun)}
			_, err = w.own.AppsV1().ReplicaSets(w.namespace).Patch(ctx, set.Name, types.MergePatchType, []byte(`{"spec":{"replicas":0}}`), options)
		}
		if err != nil {
			return nil, err
		}
	}
	return reasons, nil
}

// noController is no object's UID.
const noController types.UID = "none"

func controllerUID(o metav1.Object) types.UID {
	if owner := metav1.GetControllerOfNoCopy(o); owner != nil {
		return owner.UID
	}
	return noController
}
