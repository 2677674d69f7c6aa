package workload

import (
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/types"

	"shoal/internal/rules/composepod"
	"shoal/internal/rules/evacuation"
	"shoal/internal/rules/exits"
	"shoal/internal/rules/fencing"
	"shoal/internal/rules/filleddisk"
	"shoal/placement"
)

// replicas is a set of identical pods that an owner keeps at a desired number. ReplicaSets and ReplicationControllers share this logic.
type replicas struct {
	owner
	template        *corev1.PodTemplateSpec
	account         types.UID // the UID under which refusals are recorded
	want            int32
	minReadySeconds int32
	component       string // reporting controller of events
	node            string // has the host paths of the pods, or ""
	onlyWriter      bool   // the pods need fencing.OnlyWriter

	active      []*placement.Pod // claimed, not finished, not terminating
	terminating int
	waiting     int // active ones without a node
	surge       int // active ones whose successors run beside them
	created     int
	deleted     map[*placement.Pod]bool
	evicted     []*corev1.Pod // because they filled a disk
	delay       filleddisk.Delay
	final       []*corev1.Pod // have exited for good, and make way for their tombstones
	undecided   int           // terminating ones that may need a tombstone
}

// claimPods finds the owner's pods and adds adoptions and releases to the plan.
func (r *replicas) claimPods(v *placement.View, plan *placement.Plan) {
	for pod := range r.candidates(v) {
		if r.sortOutFinal(v, plan, pod.Object) {
			continue
		}
		if placement.Finished(pod.Object) {
			if filleddisk.Of(pod.Object) != nil && metav1.IsControlledBy(pod.Object, r.object) {
				r.evicted = append(r.evicted, pod.Object)
			}
			continue
		}
		mine, change := r.claim(pod.Object)
		if change {
			settle(r.owner, plan, pod.Object, mine)
		}
		switch {
		case !mine:
		case pod.Object.DeletionTimestamp != nil:
			r.terminating++
		default:
			r.active = append(r.active, pod)
			if pod.Object.Spec.NodeName == "" && !exits.IsTombstone(pod.Object) {
				r.waiting++
			}
		}
	}
}

// scale adds the creations or deletions that bring the active pods to the desired number. related are the pods that count when deletion
// prefers pods that share a node: those of all sets of one Deployment.
func (r *replicas) scale(v *placement.View, plan *placement.Plan, related []*placement.Pod, now time.Time) {
	if r.object.GetDeletionTimestamp() != nil {
		return
	}
	r.onlyWriter = needsFencing(v, r.object)
	r.surge = r.surging(plan, now)
	diff := r.buryFinal(v, plan, int(r.want)+r.surge-len(r.active), now)
	if diff > 0 {
		r.delay = filleddisk.DelayOf(r.evicted, now)
		plan.RecheckAt(r.delay.Until)
		diff = max(diff-len(r.delay.Pods), 0)
	}
	switch {
	case diff > 0 && awaitsDeletion(v, r.object.GetNamespace(), &r.template.Spec, workloadOf(r.object)),
		diff > 0 && awaitsExit(v, r.object, now):
		plan.RecheckAt(now.Add(outgoingRecheck))
	case diff > 0:
		r.create(v, plan, r.freeSlots(v, plan, related, min(diff, quotaOf(v, r.account, r.waiting, plan, now)), now), now)
	case diff < 0:
		r.delete(v, plan, min(-diff, maxBurst), related, now)
	}
	r.markOnlyWriter(v, plan, now)
}

// surging counts the pods that ask for a successor before they are evicted. When a request expires, the set shrinks again.
func (r *replicas) surging(plan *placement.Plan, now time.Time) (count int) {
	for _, pod := range r.active {
		if until := evacuation.SurgesUntil(pod.Object); until.After(now) && !exits.Protected(pod.Object) {
			count++
			plan.RecheckAt(until)
		}
	}
	return min(count, int(r.want))
}

func (r *replicas) create(v *placement.View, plan *placement.Plan, slots []int, now time.Time) {
	names := placement.NewNames(string(r.object.GetUID()), now.UTC().Format(time.RFC3339Nano))
	given := map[string]bool{}
	for _, slot := range slots {
		pod := podFromTemplate(r.template, r.owner)
		giveSlot(pod, slot)
		bindToData(pod, r.node)
		fencing.SetOnlyWriter(pod, r.onlyWriter)
		for pod.Name == "" || given[pod.Name] {
			pod.Name = generatedName(pod.GenerateName, names.Suffix())
			if _, taken := v.Pod(pod.Namespace, pod.Name); taken {
				given[pod.Name] = true
			}
		}
		given[pod.Name] = true
		pod.UID = names.UID()
		plan.Add(placement.Change{Verb: placement.Create, Object: pod, Events: []placement.Event{{
			Regarding: r.object, Type: corev1.EventTypeNormal, Reason: "SuccessfulCreate",
			Message: "Created pod: " + pod.Name, Component: r.component,
		}}})
	}
	r.created += len(slots)
}

func (r *replicas) delete(v *placement.View, plan *placement.Plan, count int, related []*placement.Pod, now time.Time) {
	r.deleted = map[*placement.Pod]bool{}
	for _, pod := range r.surplusFirst(v, rankForDeletion(r.active, related, now))[:count] {
		r.deleted[pod] = true
		plan.Add(placement.Change{
			Verb: placement.Delete, Object: pod.Object, UID: pod.Object.UID,
			Events: []placement.Event{{
				Regarding: r.object, Type: corev1.EventTypeNormal, Reason: "SuccessfulDelete",
				Message: "Deleted pod: " + pod.Object.Name, Component: r.component,
			}},
		})
	}
}

// tally holds the replica counts after the plan, named as in the status.
type tally struct {
	replicas, fullyLabeled, ready, available, terminating int32
}

// count tallies what is left after the planned creations and deletions, and asks for a recheck
// when the next ready pod becomes available.
func (r *replicas) count(plan *placement.Plan, now time.Time) tally {
	t := tally{
		replicas:     int32(len(r.active) + r.created - len(r.deleted)),
		fullyLabeled: int32(r.created),
		terminating:  int32(r.terminating),
	}
	template := labels.SelectorFromSet(r.template.Labels)
	for _, pod := range r.active {
		if r.deleted[pod] {
			if pod.Object.Spec.NodeName != "" { // a pod without a node is removed immediately
				t.terminating++
			}
			continue
		}
		if template.Matches(labels.Set(pod.Object.Labels)) {
			t.fullyLabeled++
		}
		if !placement.Ready(pod.Object) {
			continue
		}
		t.ready++
		available, at := placement.Available(pod.Object, r.minReadySeconds, now)
		if available {
			t.available++
		}
		plan.RecheckAt(at)
	}
	return t
}

// failure returns why missing pods are not created, or "" if none are missing or nothing prevents it.
func (r *replicas) failure(v *placement.View) string {
	if len(r.delay.Pods) > 0 {
		return r.delay.String()
	}
	return shortage(v, r.account, int(r.want)-len(r.active)-r.created, r.waiting)
}

// failureReason returns the reason of the ReplicaFailure condition, depending on whether the set must shrink or grow.
func (r *replicas) failureReason() string {
	if int(r.want)+r.surge < len(r.active) {
		return "FailedDelete"
	}
	return "FailedCreate"
}

func podFromTemplate(template *corev1.PodTemplateSpec, o owner) *corev1.Pod {
	meta := template.ObjectMeta.DeepCopy()
	pod := &corev1.Pod{Spec: *template.Spec.DeepCopy()}
	pod.Namespace = o.object.GetNamespace()
	pod.GenerateName = o.object.GetName() + "-"
	pod.Labels, pod.Annotations, pod.Finalizers = meta.Labels, meta.Annotations, meta.Finalizers
	if period, set := o.object.GetAnnotations()[composepod.StartPeriodAnnotation]; set {
		metav1.SetMetaDataAnnotation(&pod.ObjectMeta, composepod.StartPeriodAnnotation, period)
	}
	o.adopt(pod)
	return pod
}

const (
	maxHostName  = 63 // maximum length of a hostname, and so of a generated pod name
	suffixLength = 5  // characters of a generated suffix
)

// generatedName joins base and suffix within the length of a host name.
func generatedName(base, suffix string) string {
	return base[:min(len(base), maxHostName-len(suffix))] + suffix
}
