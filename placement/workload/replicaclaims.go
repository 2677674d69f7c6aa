package workload

import (
	"slices"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/utils/ptr"

	"shoal/internal/rules/composepod"
	"shoal/internal/writers"
	"shoal/placement"
)

// This file hands the claims of composepod.ReplicaClaimAnnotation from each pod to its successor. A slot is the index of a replica: it has one
// claim for each such volume.

// noSlot stands for a pod that keeps its ephemeral volumes.
const noSlot = -1

// firstClaims returns the claims of slot 0.
func firstClaims(spec *corev1.PodSpec) (claims []string) {
	for i := range spec.Volumes {
		if first := composepod.FirstReplicaClaim(spec.Volumes[i].VolumeSource); first != "" {
			claims = append(claims, first)
		}
	}
	return claims
}

// slotCount is the size of the whole workload, of which a set has only a part during a rollout.
func (r *replicas) slotCount(v *placement.View) int {
	if set, isSet := r.object.(*appsv1.ReplicaSet); isSet {
		if d := v.DeploymentOf(set); d != nil {
			return int(ptr.Deref(d.Spec.Replicas, 1))
		}
	}
	return int(r.want)
}

// slotsByClaim returns the slots whose claims all exist. Their number is bounded by the claims, not by the replicas.
func slotsByClaim(v *placement.View, namespace string, first []string, count int) (slots map[string]int, usable int) {
	slots = map[string]int{}
	for ; usable < count; usable++ {
		if slices.ContainsFunc(first, func(name string) bool {
			_, exists := v.Claims.Get(namespace, composepod.ReplicaClaim(name, usable))
			return !exists
		}) {
			break
		}
		for _, name := range first {
			slots[composepod.ReplicaClaim(name, usable)] = usable
		}
	}
	return slots, usable
}

// slotsOf returns the slots to whose claims a pod writes.
func slotsOf(pod *corev1.Pod, slots map[string]int) (held []int) {
	for _, target := range writers.Of(&pod.Spec) {
		if slot, is := slots[target.Claim]; is {
			held = append(held, slot)
		}
	}
	return held
}

// freeSlots returns the slots for up to count new pods. A slot is free when its last pod has exited, or cannot be waited for. Replicas beyond
// the claims, as after `kubectl scale`, get noSlot.
func (r *replicas) freeSlots(v *placement.View, plan *placement.Plan, related []*placement.Pod, count int, now time.Time) (free []int) {
	first := firstClaims(&r.template.Spec)
	if len(first) == 0 {
		return slices.Repeat([]int{noSlot}, max(count, 0))
	}
	total := r.slotCount(v)
	slots, usable := slotsByClaim(v, r.object.GetNamespace(), first, total)
	taken, spare := map[int]bool{}, total-usable
	take := func(pod *corev1.Pod) {
		for _, slot := range slotsOf(pod, slots) {
			taken[slot] = true
		}
	}
	v.EachPodIn(r.object.GetNamespace(), func(p *placement.Pod) {
		if placement.Active(p.Object) || isExiting(v, p.Object, now) {
			take(p.Object)
		}
	})
	for _, change := range plan.Changes { // another set of the Deployment may grow too
		if pod, isPod := change.Object.(*corev1.Pod); isPod && change.Verb == placement.Create {
			take(pod)
		}
	}
	for _, pod := range related {
		if len(slotsOf(pod.Object, slots)) == 0 {
			spare--
		}
	}
	for slot := range usable {
		if !taken[slot] && len(free) < count {
			free = append(free, slot)
		}
	}
	free = append(free, slices.Repeat([]int{noSlot}, max(min(spare, count-len(free)), 0))...)
	if len(free) < count {
		plan.RecheckAt(now.Add(slotRecheck))
	}
	return free
}

// slotRecheck is how soon a set asks again for a slot. The end of one of its own pods wakes it earlier.
const slotRecheck = time.Second

// giveSlot replaces a new pod's ephemeral volumes by the claims of a slot.
func giveSlot(pod *corev1.Pod, slot int) {
	for i := range pod.Spec.Volumes {
		if first := composepod.FirstReplicaClaim(pod.Spec.Volumes[i].VolumeSource); first != "" && slot != noSlot {
			claim := &corev1.PersistentVolumeClaimVolumeSource{ClaimName: composepod.ReplicaClaim(first, slot)}
			pod.Spec.Volumes[i].VolumeSource = corev1.VolumeSource{PersistentVolumeClaim: claim}
		}
	}
}

// surplusFirst moves the pods to the front that have none of the remaining slots, so that the first replicas keep their data.
func (r *replicas) surplusFirst(v *placement.View, ranked []*placement.Pod) []*placement.Pod {
	first := firstClaims(&r.template.Spec)
	if len(first) == 0 {
		return ranked
	}
	total := r.slotCount(v)
	if len(ranked) <= total { // a rollout, which deletes the unready pods first
		return ranked
	}
	slots, _ := slotsByClaim(v, r.object.GetNamespace(), first, total)
	hasSlot := func(pod *placement.Pod) bool { return len(slotsOf(pod.Object, slots)) > 0 }
	surplus := slices.DeleteFunc(slices.Clone(ranked), hasSlot)
	return append(surplus, slices.DeleteFunc(ranked, func(pod *placement.Pod) bool { return !hasSlot(pod) })...)
}
