package workload

import (
	"slices"
	"strings"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/utils/ptr"

	"shoal/internal/rules/composepod"
	"shoal/internal/rules/fencing"
	"shoal/internal/rules/onewriter"
	"shoal/internal/writers"
	"shoal/placement"
	"shoal/placement/replvol"
)

// outgoingRecheck is how soon a workload asks again whether its predecessor's pods have been deleted.
const outgoingRecheck = 100 * time.Millisecond

// awaitsDeletion reports whether a new pod would write to the volume of a pod that is about to be deleted. The pods of the workload with the
// UID own do not count: their order is up to its strategy.
//
// A node starts no pod while a deleted pod writes to its volume. That helps only if the deletion comes first, and the garbage collector deletes
// the pods of a deleted workload at a time of its own. This wait never depends on a node.
func awaitsDeletion(v *placement.View, namespace string, spec *corev1.PodSpec, own types.UID) (waits bool) {
	targets := writers.Of(spec)
	if len(targets) == 0 {
		return false
	}
	v.EachPodIn(namespace, func(p *placement.Pod) {
		if pod := p.Object; !waits && placement.Active(pod) {
			workload, leaves := outgoing(v, pod)
			waits = leaves && workload != own && writers.Overlap(targets, writers.Of(&pod.Spec))
		}
	})
	return waits
}

// exitMargin is how long after its grace period a pod is still expected to exit.
const exitMargin = 30 * time.Second

// awaitsExit reports whether the only pod of a set would write to shared storage on which a deleted pod still runs, or would run beside a deleted
// worker. The successor may get another node, which knows nothing of that pod.
func awaitsExit(v *placement.View, object metav1.Object, now time.Time) (waits bool) {
	set, isSet := object.(*appsv1.ReplicaSet)
	if !isSet {
		return false
	}
	d := v.DeploymentOf(set)
	if onewriter.OverlapsOnlyIfListening(d) && slices.ContainsFunc(podsOf(v, d), func(pod *corev1.Pod) bool {
		return isExiting(v, pod, now) && pod.Status.Phase == corev1.PodRunning && !composepod.MayListen(pod)
	}) {
		return true
	}
	if !onewriter.Applies(set, d) {
		return false
	}
	targets := onewriter.Shared(&set.Spec.Template.Spec, func(claim string) bool { return isSharedClaim(v, set.Namespace, claim) })
	if len(targets) == 0 {
		return false
	}
	v.EachPodIn(set.Namespace, func(p *placement.Pod) {
		waits = waits || isExiting(v, p.Object, now) && writers.Overlap(targets, writers.Of(&p.Object.Spec))
	})
	return waits
}

// isExiting waits for an unreachable node only if that fences the pod. Package repair removes such a pod once it must have stopped.
func isExiting(v *placement.View, pod *corev1.Pod, now time.Time) bool {
	if pod.DeletionTimestamp == nil || placement.Finished(pod) || now.After(pod.DeletionTimestamp.Add(exitMargin)) {
		return false
	}
	node, known := v.Node(pod.Spec.NodeName)
	return fencing.IsOnlyWriter(pod) || known && !node.Lost() && node.Ready() != corev1.ConditionUnknown
}

// isSharedClaim does not go by the access modes: nothing enforces ReadWriteOnce for an NFS volume.
func isSharedClaim(v *placement.View, namespace, name string) bool {
	claim, known := v.Claims.Get(namespace, name)
	if !known {
		return false
	}
	volume, bound := v.Volumes.Get("", claim.Spec.VolumeName)
	return bound && volume.Spec.Local == nil && (volume.Spec.CSI == nil || volume.Spec.CSI.Driver != replvol.Driver)
}

// outgoing returns the workload of a pod, and whether a controller is going to delete the pod without waiting for anything.
func outgoing(v *placement.View, pod *corev1.Pod) (workload types.UID, leaves bool) {
	owner := metav1.GetControllerOfNoCopy(pod)
	if owner == nil {
		return "", false
	}
	switch owner.APIVersion + "/" + owner.Kind {
	case "apps/v1/" + placement.KindReplicaSet:
		rs, exists := v.ReplicaSets.Get(pod.Namespace, owner.Name)
		if !exists || isGone(rs, owner) {
			return owner.UID, true
		}
		return outgoingSet(v, rs)
	case "apps/v1/" + placement.KindStatefulSet, "apps/v1/" + placement.KindDaemonSet, "batch/v1/" + placement.KindJob:
		found := findWorkload(v, pod.Namespace, strings.ToLower(owner.Kind), owner.Name)
		return owner.UID, found == nil || isGone(found, owner) || lostItsCronJob(v, found)
	}
	return owner.UID, false
}

// lostItsCronJob reports whether the garbage collector is about to delete a Job.
func lostItsCronJob(v *placement.View, job metav1.Object) bool {
	owner := metav1.GetControllerOfNoCopy(job)
	if owner == nil || owner.APIVersion != "batch/v1" || owner.Kind != placement.KindCronJob {
		return false
	}
	cronJob, exists := v.CronJobs.Get(job.GetNamespace(), owner.Name)
	return !exists || isGone(cronJob, owner)
}

func outgoingSet(v *placement.View, rs *appsv1.ReplicaSet) (workload types.UID, leaves bool) {
	emptied := ptr.Deref(rs.Spec.Replicas, 1) == 0
	owner := metav1.GetControllerOfNoCopy(rs)
	if owner == nil || owner.APIVersion != "apps/v1" || owner.Kind != placement.KindDeployment {
		return workloadOf(rs), emptied
	}
	d, exists := v.Deployments.Get(rs.Namespace, owner.Name)
	if !exists || isGone(d, owner) {
		return owner.UID, true
	}
	stopsFirst := d.Spec.Strategy.Type == appsv1.RecreateDeploymentStrategyType || len(onewriter.Written(d, &d.Spec.Template.Spec)) > 0
	recreates := stopsFirst && d.Status.ObservedGeneration < d.Generation && !sameTemplate(&rs.Spec.Template, &d.Spec.Template)
	return owner.UID, emptied || recreates || ptr.Deref(d.Spec.Replicas, 1) == 0
}

func isGone(found metav1.Object, owner *metav1.OwnerReference) bool {
	return found.GetUID() != owner.UID || found.GetDeletionTimestamp() != nil
}

// workloadOf returns the UID of a set's controller, or else its own.
func workloadOf(set metav1.Object) types.UID {
	if owner := metav1.GetControllerOfNoCopy(set); owner != nil {
		return owner.UID
	}
	return set.GetUID()
}

// afterDeletions postpones a whole plan while a pod that it creates awaits a deletion. ReplicaSets postpone only their creations, because the
// same plan may delete what another workload waits for.
func afterDeletions(v *placement.View, plan placement.Plan, now time.Time) placement.Plan {
	var last []writers.Target // most pods of a plan have the same volumes
	for _, change := range plan.Changes {
		pod, isPod := change.Object.(*corev1.Pod)
		if !isPod || change.Verb != placement.Create {
			continue
		}
		targets := writers.Of(&pod.Spec)
		if !slices.Equal(targets, last) && awaitsDeletion(v, pod.Namespace, &pod.Spec, workloadOf(pod)) {
			return placement.Plan{Recheck: now.Add(outgoingRecheck)}
		}
		last = targets
	}
	return plan
}
