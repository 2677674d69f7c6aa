package repair

import (
	"slices"
	"time"

	"github.com/go-logr/logr"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"

	"shoal/internal/rules/exits"
	"shoal/internal/rules/fencing"
	"shoal/internal/rules/hostdata"
	"shoal/internal/rules/nodehealth"
	"shoal/placement"
	"shoal/placement/replvol"
)

// EvictionComponent is the source of events about evictions.
const EvictionComponent = "taint-eviction-controller"

// ReasonPostponed is the reason of the event that explains why a pod is not evicted yet.
const ReasonPostponed = "EvictionPostponed"

const (
	// Reasons of the condition DisruptionTarget.
	deletionByTaint   = "DeletionByTaintManager"
	deletionFromGuest = "GuestNotAllowed"
)

// pardonAfter is how long a pod keeps the condition DisruptionTarget if its eviction does not follow.
const pardonAfter = 2 * time.Minute

// Evictions is the result of PlanEvictions. The changes may span namespaces, and are independent: they need not commit together.
type Evictions struct {
	placement.Plan
	Brakes []Brake
	// Replaceable are the replicas that are evicted as soon as their successors have a node; see Losses.AllowEviction.
	Replaceable []*corev1.Pod
	// Bystanders are the other pods that could be evicted now. One is evicted early only together with a replica: see Together.
	Bystanders []*corev1.Pod
}

// PlanEvictions deletes the view's pods that must leave: those whose tolerations of NoExecute taints have expired, those on deleted nodes,
// those on guests that their namespace may not use, and finished pods beyond the limit. Pods that stay on lost and unready nodes are marked
// not ready. Pods whose eviction never came lose the condition DisruptionTarget.
//
// losses carries state between the plans of one leader, and is updated.
func PlanEvictions(v *placement.View, losses *Losses, o Options, now time.Time) Evictions {
	e := evictor{view: v, losses: losses, options: o, now: now}
	zones := zonesOf(v)
	e.Brakes = brakes(zones, o)
	losses.note(v, zones, e.Brakes, o, now)
	for _, n := range v.Troubled() {
		e.visit(n)
	}
	e.leaveDeletedNodes()
	e.leaveGuests()
	e.collect()
	e.pardon()
	return e.Evictions
}

type evictor struct {
	Evictions
	view    *placement.View
	losses  *Losses
	options Options
	now     time.Time
}

// visit plans for the pods of one node.
func (e *evictor) visit(n *placement.Node) {
	taints := noExecute(n.Object)
	if len(taints) == 0 && n.Ready() == corev1.ConditionTrue {
		e.shed(n)
		return
	}
	if len(taints) == 0 && placement.ShutsDown(n.Object) {
		return
	}
	lost := n.Lost()
	if !lost && len(taints) == 0 && n.Ready() != corev1.ConditionFalse {
		return // a new node that has not reported yet
	}
	braked := lost && slices.ContainsFunc(e.Brakes, func(b Brake) bool { return b.Zone == n.Zone() })
	for _, pod := range n.Pods() {
		if e.full() {
			return
		}
		if lost && exits.IsFinal(pod.Object) && e.leavesToWorkload(pod.Object) {
			continue
		}
		at, leaves, movable := e.evictionAt(n, pod.Object, taints, lost)
		switch {
		case !movable || braked:
		case fencing.IsReplica(pod.Object):
			e.Replaceable = append(e.Replaceable, pod.Object)
		default:
			e.Bystanders = append(e.Bystanders, pod.Object)
		}
		switch {
		case leaves && !braked && !at.After(e.now):
			// A lost node cannot complete a graceful deletion, so the deletion is forced.
			if lost || pod.Object.DeletionTimestamp == nil {
				e.delete(pod.Object, lost, deletionByTaint, "Taint manager: deleting due to NoExecute taint")
			}
			continue
		case leaves && !braked:
			e.RecheckAt(at)
		}
		if n.Ready() != corev1.ConditionTrue {
			e.markNotReady(pod.Object)
		}
	}
}

// guestGrace is how long a new binding to a guest is left alone. The label or setting that allowed the binding is in the meta shard, and may reach
// the leader after the pod.
const guestGrace = 10 * time.Second

// leaveGuests deletes the pods on guests whose namespace has not opted in. The deletion is graceful also on a lost node, where visit completes it.
func (e *evictor) leaveGuests() {
	for _, p := range e.view.Misplaced() {
		pod, bound := p.Object, p.Object.CreationTimestamp.Time
		if c := placement.PodCondition(pod, corev1.PodScheduled); c != nil && !c.LastTransitionTime.After(e.now.Add(guestGrace)) {
			bound = later(bound, c.LastTransitionTime.Time)
		}
		if at := bound.Add(guestGrace); at.After(e.now) {
			e.RecheckAt(at)
		} else if !slices.ContainsFunc(e.Changes, func(c placement.Change) bool { return c.Object.GetUID() == pod.UID }) {
			e.delete(pod, false, deletionFromGuest, e.view.GuestNamespaces().Refusal(pod.Namespace).Error())
		}
	}
}

// full reports whether the plan has reached MaxChanges, and if so requests another plan immediately.
func (e *evictor) full() bool {
	if len(e.Changes) < e.options.MaxChanges {
		return false
	}
	e.RecheckAt(e.now)
	return true
}

func noExecute(node *corev1.Node) []corev1.Taint {
	var taints []corev1.Taint
	for _, t := range node.Spec.Taints {
		if t.Effect == corev1.TaintEffectNoExecute {
			taints = append(taints, t)
		}
	}
	return taints
}

// evictionAt is when a pod is evicted, if ever. movable means that the pod would be evicted now if Losses.AllowEviction allowed it.
func (e *evictor) evictionAt(n *placement.Node, pod *corev1.Pod, taints []corev1.Taint, lost bool) (at time.Time, leaves, movable bool) {
	if hostdata.Ties(pod) { // a successor on another node would lack its data
		taints = slices.DeleteFunc(slices.Clone(taints), func(t corev1.Taint) bool {
			return t.Key == corev1.TaintNodeUnreachable || t.Key == corev1.TaintNodeNotReady
		})
	}
	o := &e.options
	long := max(o.LongToleration, o.EvictAfter)
	if nodehealth.StateOf(n.Object) != "" || mayRepeatWork(e.view, pod) {
		long = unlimited
	}
	late, leaves := e.leavesAt(n, pod, long, taints, lost)
	if !leaves {
		return late, false, false
	}
	early, _ := e.leavesAt(n, pod, o.EvictAfter, taints, lost)
	_, allowed := e.losses.allowed[pod.UID]
	movable = !early.After(e.now) && late.After(e.now)
	switch replica := fencing.IsReplica(pod); {
	case allowed, replica && (o.EvictWithoutSuccessor || !movable), !replica && o.EvictAllEarly:
		return early, true, false
	}
	return late, true, movable && placement.Active(pod)
}

// leavesAt returns when a pod must leave its node, if ever. byDefault is the duration of the default toleration.
func (e *evictor) leavesAt(n *placement.Node, pod *corev1.Pod, byDefault time.Duration, taints []corev1.Taint, lost bool) (time.Time, bool) {
	if _, mirror := pod.Annotations[corev1.MirrorPodAnnotationKey]; mirror {
		return time.Time{}, false // its node owns it
	}
	tolerations := withDefaultToleration(e.view, pod, byDefault)
	if !lost {
		return toleratedUntil(tolerations, taints)
	}
	noted := e.losses.nodes[n.Name]
	at, leaves := toleratedUntil(tolerations, seenSince(taints, noted.since))
	policy := e.policyOf(n, pod)
	if placement.HasTaint(n.Object, corev1.TaintNodeOutOfService, corev1.TaintEffectNoExecute) {
		// The taint declares the host to be off. Autoscalers set it without knowing, so a fenced pod still waits for its fencing.
		if policy == fencing.Fenced {
			at = later(at, noted.seen.Add(e.options.Fencing))
		}
		return at, leaves
	}
	if policy.Stays() {
		// Nothing stops the pod on its node, so only the node or an operator can confirm that it is gone.
		return time.Time{}, false
	}
	if pod.DeletionTimestamp != nil {
		// Tolerations no longer apply to a deleted pod.
		at, leaves = later(pod.DeletionTimestamp.Time, noted.since), true
		if nodehealth.Of(n.Object).HasFailed() { // shed may have begun the deletion, which the node cannot complete
			at = noted.since
		}
	}
	if policy == fencing.Fenced {
		at = later(at, noted.seen.Add(e.options.Fencing))
	}
	return noted.turn(at), leaves
}

func later(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
}

// toleratedUntil returns when a pod's tolerations of the taints expire, or false if they never do. A taint without TimeAdded has no effect
// until PlanNodes sets that time, unless the pod does not tolerate the taint at all.
func toleratedUntil(tolerations []corev1.Toleration, taints []corev1.Taint) (time.Time, bool) {
	var until time.Time
	leaves := false
	for i := range taints {
		taint := &taints[i]
		added := ptr.Deref(taint.TimeAdded, metav1.Time{}).Time
		tolerated := false
		var seconds *int64 // the shortest; nil is unlimited
		for j := range tolerations {
			t := &tolerations[j]
			if !t.ToleratesTaint(logr.Discard(), taint, false) {
				continue
			}
			tolerated = true
			if t.TolerationSeconds != nil && (seconds == nil || *t.TolerationSeconds < *seconds) {
				seconds = t.TolerationSeconds
			}
		}
		var at time.Time
		switch {
		case !tolerated:
			at = added
		case seconds == nil, added.IsZero():
			continue
		default:
			at = added.Add(time.Duration(min(max(*seconds, 0), 1<<31)) * time.Second)
		}
		if !leaves || at.Before(until) {
			until, leaves = at, true
		}
	}
	return until, leaves
}

// policyOf classifies a pod as its node does.
func (e *evictor) policyOf(n *placement.Node, pod *corev1.Pod) fencing.Policy {
	if !fencing.MayBeSingleton(pod) {
		return fencing.Stateless
	}
	leaseDriver := ""
	if n.Object == nil || replvol.OfferOf(n.Object).Freezes { // a deleted Node's offer is unknown; its volumes' leases protect the data anyway
		leaseDriver = replvol.Driver
	}
	return fencing.Classify(pod, func(name string) (*corev1.PersistentVolumeClaim, *corev1.PersistentVolume) {
		claim, ok := e.view.Claims.Get(pod.Namespace, name)
		if !ok {
			return nil, nil
		}
		volume, _ := e.view.Volumes.Get("", claim.Spec.VolumeName)
		return claim, volume
	}, leaseDriver).For(pod)
}

// delete deletes a pod, with the reason in its DisruptionTarget condition. With force it does not wait for the node.
func (e *evictor) delete(pod *corev1.Pod, force bool, reason, message string) {
	if e.full() {
		return
	}
	change := placement.Change{
		Verb: placement.Delete, Object: pod, UID: pod.UID, Disruption: placement.Disrupted(reason, message, e.now),
	}
	switch reason { // upstream's pod garbage collector records no event
	case deletionFromGuest, deletionByHealth:
		change.Events = []placement.Event{{
			Regarding: pod, Type: corev1.EventTypeWarning, Reason: reason, Component: "node-controller", Message: message,
		}}
	case deletionByTaint:
		change.Events = []placement.Event{{
			Regarding: pod, Type: corev1.EventTypeNormal, Reason: "TaintManagerEviction", Component: EvictionComponent,
			Message: "Marking for deletion Pod " + pod.Namespace + "/" + pod.Name,
		}}
	}
	if force && e.leavesToWorkload(pod) {
		e.interrupt(pod, change.Disruption, change.Events)
		return
	}
	if force {
		change.GracePeriodSeconds = new(int64(0))
		e.giveUp(pod)
	}
	e.Add(change)
}

// giveUp marks a pod as failed because no node will report on it, as upstream's pod garbage collector does. A Job, like any other holder of
// a finalizer, waits for a terminal phase. Other pods disappear immediately and need no status.
func (e *evictor) giveUp(pod *corev1.Pod) {
	ref := metav1.GetControllerOfNoCopy(pod)
	if len(pod.Finalizers) == 0 && (ref == nil || ref.Kind != placement.KindJob) || placement.Finished(pod) {
		return
	}
	want := pod.DeepCopy()
	want.Status.Phase = corev1.PodFailed
	e.Add(placement.Updating(placement.UpdateStatus, pod, want))
}

// markNotReady sets a pod's Ready condition to false, because its node can no longer do that.
func (e *evictor) markNotReady(pod *corev1.Pod) {
	if !placement.Ready(pod) || e.full() {
		return
	}
	want := pod.DeepCopy()
	c := placement.PodCondition(want, corev1.PodReady)
	c.Status, c.LastTransitionTime = corev1.ConditionFalse, metav1.NewTime(e.now)
	c.Reason, c.Message = placement.ReasonNodeNotReady, "The pod's node is not ready."
	e.Add(placement.Updating(placement.UpdateStatus, pod, want))
}

// collect removes the oldest finished pods beyond the limit, and pods that were deleted before
// they ever had a node.
func (e *evictor) collect() {
	var finished []*corev1.Pod
	for _, pod := range e.view.Ended() {
		if !placement.Finished(pod.Object) {
			e.remove(pod.Object)
		} else {
			finished = append(finished, pod.Object)
		}
	}
	excess := len(finished) - e.options.MaxTerminated
	if excess <= 0 {
		return
	}
	slices.SortStableFunc(finished, func(a, b *corev1.Pod) int {
		return a.CreationTimestamp.Compare(b.CreationTimestamp.Time)
	})
	for _, pod := range finished[:excess] {
		e.remove(pod)
	}
}

// pardon clears the condition DisruptionTarget of pods that were not evicted after all.
func (e *evictor) pardon() {
	for _, pod := range e.view.Condemned() {
		until := placement.PodCondition(pod.Object, corev1.DisruptionTarget).LastTransitionTime.Add(pardonAfter)
		if e.now.Before(until) {
			e.RecheckAt(until)
			continue
		}
		if e.full() {
			return
		}
		want := pod.Object.DeepCopy()
		*placement.PodCondition(want, corev1.DisruptionTarget) = corev1.PodCondition{
			Type: corev1.DisruptionTarget, Status: corev1.ConditionFalse, LastTransitionTime: metav1.NewTime(e.now),
		}
		e.Add(placement.Updating(placement.UpdateStatus, pod.Object, want))
	}
}

func (e *evictor) remove(pod *corev1.Pod) {
	if !e.full() && !e.leavesToWorkload(pod) {
		e.giveUp(pod)
		e.Add(placement.Change{Verb: placement.Delete, Object: pod, UID: pod.UID, GracePeriodSeconds: new(int64(0))})
	}
}
