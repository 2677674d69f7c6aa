package workload

import (
	"fmt"
	"slices"
	"strings"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/utils/ptr"

	"shoal/internal/rules/annotations"
	rules "shoal/internal/rules/rollout"
	"shoal/placement"
)

// scope says which of its dependencies a pod awaits.
type scope string

// The last two scopes are for a revision that has run before, and are the reasons of [startCondition].
const (
	everything scope = "Everything"
	nothing    scope = "Nothing"
	// afterStop leaves out the Jobs that no longer exist. They ran before the revision's first start, and may have expired since.
	afterStop scope = "ScaledToZero"
	// afterRevert has only the Jobs that still run. A rollback must get past a failed Job, and past a database that is down.
	afterRevert scope = "TemplateReverted"
)

// startCondition is on a Deployment with the gate from when it has no pod to replace, until a new pod has passed the gate. The pods alone
// cannot tell such a start from the loss of all replicas.
const startCondition appsv1.DeploymentConditionType = "shoal.io/StartsFromZero"

type wait struct {
	holder  types.UID
	awaited scope
}

// noteStart maintains [startCondition]. It runs before the sets are resized.
func (r *rollout) noteStart() {
	passed := func(set *replicaSet) bool {
		return set != nil && set.size() > 0 && slices.ContainsFunc(set.pods.active, func(p *placement.Pod) bool {
			return !slices.ContainsFunc(p.Object.Spec.SchedulingGates, placement.IsAfterGate)
		})
	}
	const message = "The next pods wait for their dependencies."
	switch {
	case !slices.ContainsFunc(r.seen.Spec.Template.Spec.SchedulingGates, placement.IsAfterGate):
		r.dropCondition(startCondition)
	case r.size == 0:
		r.setCondition(startCondition, corev1.ConditionTrue, string(afterStop), message)
	case passed(r.current):
		r.dropCondition(startCondition)
	case r.again && r.current.size() == 0 && conditionOf(&r.want.Status, startCondition) == nil:
		r.setCondition(startCondition, corev1.ConditionTrue, string(afterRevert), message)
	}
}

// PlanGates removes the scheduling gate shoal.io/after from the pods of a namespace whose dependencies are met. The other pods get the reason in
// their PodScheduled condition, where kubectl, `peer why` and a rollout's deadline find it.
func PlanGates(v *placement.View, namespace string, now time.Time) placement.Plan {
	var plan placement.Plan
	waits := map[wait]string{}
	for _, p := range v.Gated(namespace) {
		pod, reason := p.Object, ""
		if holder, awaited := dependent(v, pod); awaited != nothing {
			key := wait{holder.GetUID(), awaited}
			if _, known := waits[key]; !known {
				waits[key] = waitsFor(v, holder, awaited)
			}
			reason = waits[key]
		}
		switch c := placement.PodCondition(pod, corev1.PodScheduled); {
		case len(plan.Changes) == maxBurst: // the commit of these changes triggers the next plan
			return plan
		case reason == "":
			want := pod.DeepCopy()
			want.Spec.SchedulingGates = slices.DeleteFunc(want.Spec.SchedulingGates, placement.IsAfterGate)
			plan.Add(placement.Updating(placement.Update, pod, want))
		case c == nil || c.Message != reason:
			plan.Add(placement.Updating(placement.UpdateStatus, pod, gatedFor(pod, reason, now)))
		}
	}
	return plan
}

// PassesGate reports whether the replacement of a pod would pass the scheduling gate shoal.io/after at once.
func PassesGate(v *placement.View, pod *corev1.Pod) bool {
	holder, awaited := dependent(v, pod)
	return awaited == nothing || waitsFor(v, holder, awaited) == ""
}

func gatedFor(pod *corev1.Pod, reason string, now time.Time) *corev1.Pod {
	want := pod.DeepCopy()
	if placement.PodCondition(want, corev1.PodScheduled) == nil {
		first := corev1.PodCondition{Type: corev1.PodScheduled, LastTransitionTime: metav1.NewTime(now)}
		want.Status.Conditions = append(want.Status.Conditions, first)
	}
	c := placement.PodCondition(want, corev1.PodScheduled)
	c.Status, c.Reason, c.Message = corev1.ConditionFalse, corev1.PodReasonSchedulingGated, reason
	return want
}

// dependent returns the object whose annotation lists a pod's dependencies: its workload, or else the pod itself.
func dependent(v *placement.View, pod *corev1.Pod) (holder metav1.Object, awaited scope) {
	owner := metav1.GetControllerOfNoCopy(pod)
	if owner == nil {
		return pod, everything
	}
	if owner.Kind != placement.KindReplicaSet {
		if workload := findWorkload(v, pod.Namespace, strings.ToLower(owner.Kind), owner.Name); workload != nil && workload.GetUID() == owner.UID {
			return workload, everything
		}
		return pod, everything
	}
	rs, exists := v.ReplicaSets.Get(pod.Namespace, owner.Name)
	if !exists {
		return pod, everything
	}
	d, exists := v.Deployments.Get(pod.Namespace, ptr.Deref(metav1.GetControllerOfNoCopy(rs), metav1.OwnerReference{}).Name)
	if !exists || !metav1.IsControlledBy(rs, d) {
		return rs, everything
	}
	if !hasRun(rs, d) {
		return d, everything
	}
	// The replacement of a lost pod, or an automatic rollback, must not wait for a Job of an earlier or later revision.
	if start := conditionOf(&d.Status, startCondition); start != nil && sameTemplate(&rs.Spec.Template, &d.Spec.Template) {
		return d, scope(start.Reason)
	}
	return d, nothing
}

// hasRun reports whether a Deployment's revision has rolled out.
func hasRun(rs *appsv1.ReplicaSet, d *appsv1.Deployment) bool {
	if (&replicaSet{want: rs}).good() {
		return true
	}
	if !isCurrent(rs, d) {
		return rs.Status.AvailableReplicas > 0
	}
	progress := conditionOf(&d.Status, appsv1.DeploymentProgressing)
	return progress != nil && progress.Reason == "NewReplicaSetAvailable"
}

func isCurrent(rs *appsv1.ReplicaSet, d *appsv1.Deployment) bool {
	return d.Status.ObservedGeneration >= d.Generation && sameTemplate(&rs.Spec.Template, &d.Spec.Template)
}

// findWorkload returns nil if there is none.
func findWorkload(v *placement.View, namespace, kind, name string) metav1.Object {
	var found metav1.Object
	exists := false
	switch kind {
	case annotations.Deployment:
		found, exists = v.Deployments.Get(namespace, name)
	case annotations.StatefulSet:
		found, exists = v.StatefulSets.Get(namespace, name)
	case annotations.DaemonSet:
		found, exists = v.DaemonSets.Get(namespace, name)
	case annotations.Job:
		found, exists = v.Jobs.Get(namespace, name)
	}
	if !exists {
		return nil
	}
	return found
}

// waitsFor describes the first unmet dependency, or returns "". A missing or invalid annotation keeps the pods gated: starting them too
// early may do damage, and a pod whose workload was just deleted looks the same.
func waitsFor(v *placement.View, holder metav1.Object, awaited scope) string {
	if _, set := holder.GetAnnotations()[annotations.After]; !set {
		return "waits for its workload to get the annotation " + annotations.After
	}
	dependencies, err := annotations.Dependencies(holder.GetAnnotations())
	if err != nil {
		first, _, _ := strings.Cut(err.Error(), "\n")
		return "waits for a correction of " + first
	}
	for _, d := range dependencies {
		name, workload := d.Kind+"/"+d.Name, findWorkload(v, holder.GetNamespace(), d.Kind, d.Name)
		met, failed := progressOf(v, workload, d.Started)
		switch {
		case met, d.Optional && (workload == nil || failed):
		case awaited != everything && d.Kind == annotations.Job && workload == nil:
		case awaited == afterRevert && (d.Kind != annotations.Job || failed):
		case workload == nil:
			return fmt.Sprintf("waits for %s, which does not exist", name)
		case failed:
			return fmt.Sprintf("waits for %s, which has failed", name)
		case d.Started:
			return fmt.Sprintf("waits for %s to start", name)
		case d.Kind == annotations.Job:
			return fmt.Sprintf("waits for %s to complete", name)
		default:
			return fmt.Sprintf("waits for %s to be ready", name)
		}
	}
	return ""
}

// progressOf reports whether a Job is complete, or whether all replicas of another workload's current revision are ready. With onlyStarted
// it suffices that they have started.
func progressOf(v *placement.View, workload metav1.Object, onlyStarted bool) (met, failed bool) {
	count := func(owner types.UID, revision string) (n int32) {
		for _, p := range v.PodsOf(owner) {
			pod := p.Object
			if pod.DeletionTimestamp == nil && (revision == "" || pod.Labels[appsv1.StatefulSetRevisionLabel] == revision) &&
				(placement.Ready(pod) || onlyStarted && started(pod)) {
				n++
			}
		}
		return n
	}
	switch w := workload.(type) {
	case *appsv1.Deployment:
		want := ptr.Deref(w.Spec.Replicas, 1)
		met = want == 0 || slices.ContainsFunc(v.ReplicaSets.Of(w.UID), func(rs *appsv1.ReplicaSet) bool {
			return isCurrent(rs, w) && count(rs.UID, "") >= want
		})
		return met, rules.Of(w).State == rules.Failed
	case *appsv1.StatefulSet:
		return w.Status.ObservedGeneration >= w.Generation && count(w.UID, w.Status.UpdateRevision) >= ptr.Deref(w.Spec.Replicas, 1), false
	case *appsv1.DaemonSet:
		s := &w.Status
		return s.ObservedGeneration >= w.Generation && min(s.UpdatedNumberScheduled, count(w.UID, "")) >= s.DesiredNumberScheduled, false
	case *batchv1.Job:
		is := func(kind batchv1.JobConditionType) bool {
			return slices.ContainsFunc(w.Status.Conditions, func(c batchv1.JobCondition) bool {
				return c.Type == kind && c.Status == corev1.ConditionTrue
			})
		}
		return is(batchv1.JobComplete) || onlyStarted && count(w.UID, "") > 0, is(batchv1.JobFailed)
	}
	return false, false
}

// started reports whether each container of a pod runs or has run.
func started(pod *corev1.Pod) bool {
	return len(pod.Status.ContainerStatuses) > 0 && !slices.ContainsFunc(pod.Status.ContainerStatuses, func(c corev1.ContainerStatus) bool {
		return c.State.Running == nil && c.State.Terminated == nil && c.LastTerminationState.Terminated == nil
	})
}
