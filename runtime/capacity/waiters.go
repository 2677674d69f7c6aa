package capacity

import (
	"cmp"
	"maps"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	corev1helpers "k8s.io/component-helpers/scheduling/corev1"

	"shoal/runtime/plan"
)

// waiter is a running pod that waits for more than it has.
type waiter struct {
	uid        types.UID
	has, wants corev1.ResourceList // wants is nil if the node can never give it
	priority   int32
	class      int // 0 for guaranteed pods, which come first
	since      time.Time
	asked      time.Time // last; who is not there any more does not ask
}

// compare says whose turn is earlier when room becomes free, as with a kubelet.
func (w waiter) compare(other waiter) int {
	return cmp.Or(cmp.Compare(other.priority, w.priority), cmp.Compare(w.class, other.class), w.since.Compare(other.since),
		cmp.Compare(w.uid, other.uid))
}

// waits notes what a pod waits for, since when. The caller holds the mutex.
func (l *Ledger) waits(pod *corev1.Pod, has, wants corev1.ResourceList, now time.Time) waiter {
	w := waiter{uid: pod.UID, has: has, wants: wants, since: now, asked: now, priority: corev1helpers.PodPriority(pod)}
	if plan.QOSClass(pod) != corev1.PodQOSGuaranteed {
		w.class = 1
	}
	if before, waited := l.waiting[pod.UID]; waited {
		w.since = before.since
	} else if pending := plan.FindCondition(pod.Status.Conditions, corev1.PodResizePending); pending != nil {
		w.since = pending.LastTransitionTime.Time // since before this process
	}
	l.waiting[pod.UID] = w
	return w
}

// promise adds to what is used the room that others wait for whose turn is before w's, where there is enough of it. The caller holds the mutex.
func (l *Ledger) promise(w waiter, used corev1.ResourceList, now time.Time) {
	for _, o := range slices.SortedFunc(maps.Values(l.waiting), waiter.compare) {
		if o.wants == nil || w.compare(o) <= 0 || now.Sub(o.asked) > 2*plan.ResizeRetryInterval || !l.canGrow(o, w, used) {
			continue
		}
		for name, want := range o.wants {
			sum := used[name].DeepCopy()
			sum.Add(want)
			sum.Sub(o.has[name])
			used[name] = sum
		}
	}
}

// canGrow reports whether there is room for what o wants, beside w as it is and all that is used by others.
func (l *Ledger) canGrow(o, w waiter, used corev1.ResourceList) bool {
	for name, want := range o.wants {
		if want.Cmp(o.has[name]) <= 0 {
			continue
		}
		sum := used[name].DeepCopy()
		sum.Add(want)
		sum.Sub(o.has[name])
		sum.Add(w.has[name])
		if sum.Cmp(l.capacity.Allocatable[name]) > 0 {
			return false
		}
	}
	return true
}
