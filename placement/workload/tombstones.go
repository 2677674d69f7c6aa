package workload

import (
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"shoal/internal/rules/composepod"
	"shoal/internal/rules/cronjobs"
	"shoal/internal/rules/exits"
	"shoal/placement"
)

// This file keeps ReplicaSets and DaemonSets from running a replica again that has exited for good. Package exits has the rules.

// losesItsPlace reports whether a pod with a final exit is to be replaced by its tombstone now.
func losesItsPlace(v *placement.View, pod *corev1.Pod) bool {
	if !exits.NeedsTombstone(pod) {
		return false
	}
	node, known := v.Node(pod.Spec.NodeName)
	return !placement.Active(pod) || !known || node.Object == nil || node.Lost()
}

// stillRunsOnce reports whether a deleted pod keeps its successor waiting: its node has not said whether it ran, or it still runs.
func stillRunsOnce(pod *corev1.Pod) bool {
	return pod.DeletionTimestamp != nil && exits.RunsOnce(pod) && !placement.Finished(pod) && !exits.IsFinal(pod)
}

// tombstoneOf returns the tombstone of a pod. Its name and UID follow from the pod's.
func (o owner) tombstoneOf(v *placement.View, final *corev1.Pod, template *corev1.PodTemplateSpec, now time.Time) *corev1.Pod {
	pod := podFromTemplate(template, o)
	exits.Entomb(pod, final, metav1.NewTime(now))
	names := placement.NewNames(string(final.UID), exits.Tombstone)
	for taken := true; taken; _, taken = v.Pod(pod.Namespace, pod.Name) {
		pod.Name = generatedName(pod.GenerateName, names.Suffix())
	}
	pod.UID = names.UID()
	return pod
}

// bury plans the creation of a tombstone, and the removal of its pod.
func (o owner) bury(plan *placement.Plan, final, tombstone *corev1.Pod, component string) {
	removeFinal(plan, final)
	plan.Add(placement.Change{Verb: placement.Create, Object: tombstone, Events: []placement.Event{{
		Regarding: o.object, Type: corev1.EventTypeNormal, Reason: "NotRestarted", Component: component,
		Message: "Pod " + final.Name + " has exited and is not run again; pod " + tombstone.Name + " keeps its result",
	}}})
}

// removeFinal does not wait for the node, because no container runs. It fails if a user has deleted the pod meanwhile, to run it again.
func removeFinal(plan *placement.Plan, pod *corev1.Pod) {
	plan.Add(placement.Change{
		Verb: placement.Delete, Object: pod, UID: pod.UID, ResourceVersion: pod.ResourceVersion, GracePeriodSeconds: new(int64(0)),
	})
}

// inscribe gives a new tombstone its status.
func inscribe(plan *placement.Plan, pod *corev1.Pod) {
	if status, lacks := exits.PendingStatus(pod); lacks && pod.DeletionTimestamp == nil {
		want := pod.DeepCopy()
		want.Status = status
		plan.Add(placement.Updating(placement.UpdateStatus, pod, want))
	}
}

// isRemoved reports whether only a finalizer keeps a pod. Its tombstone, if it needed one, was created with the removal.
func isRemoved(pod *corev1.Pod) bool {
	return pod.DeletionGracePeriodSeconds != nil && *pod.DeletionGracePeriodSeconds == 0
}

// sortOutFinal notes what one of the owner's pods means for the missing replicas. It reports whether the pod makes way for a tombstone.
func (r *replicas) sortOutFinal(v *placement.View, plan *placement.Plan, pod *corev1.Pod) bool {
	switch {
	case !metav1.IsControlledBy(pod, r.object) || isRemoved(pod) || !r.matches(pod):
	case losesItsPlace(v, pod):
		r.final = append(r.final, pod)
		return true
	case stillRunsOnce(pod):
		r.undecided++
	default:
		inscribe(plan, pod)
	}
	return false
}

// buryFinal fills places with tombstones, and returns how many replicas are still missing.
func (r *replicas) buryFinal(v *placement.View, plan *placement.Plan, missing int, now time.Time) int {
	for i, pod := range r.final {
		if i >= missing {
			removeFinal(plan, pod)
		} else if r.created < quotaOf(v, r.account, 0, plan, now) {
			r.bury(plan, pod, r.tombstoneOf(v, pod, r.template, now), r.component)
			r.created++
		}
	}
	if missing <= 0 {
		return missing
	}
	return max(missing-len(r.final)-r.undecided, 0)
}

// maxStrayTombstones bounds a DaemonSet's tombstones for nodes that it does not have. A deleted Node returns if its host is alive.
const maxStrayTombstones = 100

// buryFinal returns the pod that stands for one of the DaemonSet's pods after this plan, or nil if there is none.
func (d *daemonSet) buryFinal(pod *corev1.Pod) *corev1.Pod {
	if isRemoved(pod) || !d.losesItsPlace(pod) {
		inscribe(d.plan, pod)
		return pod
	}
	if !d.updated(pod) {
		removeFinal(d.plan, pod)
		return nil
	}
	if d.buried >= quotaOf(d.view, d.seen.UID, 0, d.plan, d.now) {
		waiting := pod.DeepCopy() // it holds its place, and no step of this plan deletes it
		waiting.DeletionTimestamp, waiting.Status.Phase = new(metav1.NewTime(d.now)), corev1.PodRunning
		return waiting
	}
	tombstone := d.tombstoneOf(d.view, pod, &d.seen.Spec.Template, d.now)
	tombstone.Spec.Affinity = pinnedTo(pod.Spec.NodeName, nil)
	d.bury(d.plan, pod, tombstone, daemonSetComponent)
	d.buried++
	return tombstone
}

// losesItsPlace also holds on a node that the DaemonSet has to leave, because the taint or label may be temporary.
func (d *daemonSet) losesItsPlace(pod *corev1.Pod) bool {
	if !exits.NeedsTombstone(pod) || losesItsPlace(d.view, pod) {
		return exits.NeedsTombstone(pod)
	}
	node, _ := d.view.Node(pod.Spec.NodeName)
	_, mayStay := d.fits(node.Object)
	return !mayStay
}

// keepsTombstone reports whether a pod is a tombstone that must outlast its node's absence.
func (d *daemonSet) keepsTombstone(pod *corev1.Pod) bool {
	return exits.IsTombstone(pod) && d.updated(pod)
}

// spareTombstones takes the newest tombstones from the strays.
func (d *daemonSet) spareTombstones() {
	kept := slices.DeleteFunc(slices.Clone(d.strays), func(pod *corev1.Pod) bool { return !d.keepsTombstone(pod) })
	slices.SortFunc(kept, compareDaemonPods)
	kept = kept[max(len(kept)-maxStrayTombstones, 0):]
	d.strays = slices.DeleteFunc(d.strays, func(pod *corev1.Pod) bool {
		return slices.Contains(kept, pod) || pod.CreationTimestamp.IsZero() && exits.IsTombstone(pod) // the latter is created by this plan
	})
}

// leave deletes a pod from a node that the DaemonSet has to leave. The deletion is the cluster's, unless the template has changed.
func (d *daemonSet) leave(pod *corev1.Pod) {
	if d.keepsTombstone(pod) {
		return
	}
	before := len(d.plan.Changes)
	d.delete(pod)
	if len(d.plan.Changes) > before && exits.Protected(pod) && d.updated(pod) {
		d.plan.Changes[before].Disruption = placement.Disrupted("DeletionByDaemonSet", "The node no longer fits the DaemonSet", d.now)
	}
}

// isOneShot reports whether a Job is a Compose service, whose retry must not run beside a pod that is stopping. Its manifest does not say so,
// because a changed Job would run again, and because a pod that exits with 0 when it is stopped must still count as failed.
func (j *job) isOneShot() bool {
	return j.seen.Labels[composepod.ServiceLabel] != "" && !cronjobs.IsRun(j.seen)
}
