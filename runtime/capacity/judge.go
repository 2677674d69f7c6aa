package capacity

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/go-logr/logr"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	"k8s.io/apimachinery/pkg/types"
	resourcehelper "k8s.io/component-helpers/resource"
	corev1helpers "k8s.io/component-helpers/scheduling/corev1"
	"k8s.io/component-helpers/scheduling/corev1/nodeaffinity"

	"shoal/runtime/plan"
)

// Resize answers a running pod that asks for other resources than has. While it has to wait, its neighbours may use what it does not have; of those
// that wait, the most important gets what becomes free.
func (l *Ledger) Resize(pod, has *corev1.Pod) plan.ResizeVerdict {
	wants, have := specRequests(pod), specRequests(has)
	l.mu.Lock()
	defer l.mu.Unlock()
	if !l.told {
		return plan.ResizeVerdict{Reason: corev1.PodReasonDeferred, Message: notReady}
	}
	now := time.Now()
	used := l.allocated(pod.UID, now)
	l.promise(l.waits(pod, have, wants, now), used, now)
	for _, name := range slices.Sorted(maps.Keys(wants)) {
		want, had, capacity, taken := wants[name], have[name], l.capacity.Allocatable[name], used[name]
		if want.Cmp(had) <= 0 {
			continue
		}
		free := capacity.DeepCopy()
		free.Sub(taken)
		switch {
		case want.Cmp(capacity) > 0:
			if held, runs := l.load.Running[pod.UID]; runs {
				held.Requests = have // it will never have more here
				l.load.Running[pod.UID] = held
			}
			l.waits(pod, have, nil, now)
			return plan.ResizeVerdict{Reason: corev1.PodReasonInfeasible, Message: fmt.Sprintf(
				"Node didn't have enough capacity: %s, requested: %d, capacity: %d", name, amount(name, want), amount(name, capacity))}
		case want.Cmp(free) > 0:
			return plan.ResizeVerdict{Reason: corev1.PodReasonDeferred, Message: insufficient(name, want, taken, capacity)}
		}
	}
	delete(l.waiting, pod.UID)
	return plan.ResizeVerdict{}
}

// allocated sums what all others have or were granted, without what they only wait for. The caller holds the mutex.
func (l *Ledger) allocated(except types.UID, now time.Time) corev1.ResourceList {
	used := corev1.ResourceList{}
	for uid, held := range l.load.Running {
		if waits, waiting := l.waiting[uid]; waiting {
			held.Requests = waits.has
		}
		if uid != except && !l.unasked[uid] {
			addRequests(used, held.Requests)
		}
	}
	l.eachGrant(now, func(r Reservation) {
		if r.PodUID != except {
			addRequests(used, r.Requests)
		}
	})
	return used
}

// Unasked reports whether a pod was bound here without the node having been asked, and has not been judged yet.
func (l *Ledger) Unasked(uid types.UID) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.unasked[uid]
}

// Accept takes a pod as it is that was bound here without asking: it runs already.
func (l *Ledger) Accept(uid types.UID) {
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.unasked, uid)
}

// Judge says why a pod that was bound here without asking cannot run, as the kubelet would, or nil: then it has its room from now on.
func (l *Ledger) Judge(pod *corev1.Pod, node *corev1.Node) *plan.End {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !l.unasked[pod.UID] {
		return nil
	}
	var end *plan.End
	if l.told { // else it has come while nobody was here: nothing is known that could be held against it
		end = l.unfit(pod, node)
	}
	if end == nil {
		delete(l.unasked, pod.UID)
		return nil
	}
	return end // its room is free once it is known to have failed
}

// unfit checks in the kubelet's order. What the node does not know of (extended resources of a whole cluster) is not its business.
func (l *Ledger) unfit(pod *corev1.Pod, node *corev1.Node) *plan.End {
	asks, used := ReservationOf(pod), l.allocated(pod.UID, time.Now())
	refuse := func(reason, format string, args ...any) *plan.End {
		return &plan.End{Reason: reason, Message: plan.RejectedText + fmt.Sprintf(format, args...)}
	}
	if l.closed == ShuttingDown {
		return refuse("NodeShutdown", "Pod was rejected as the node is shutting down.")
	}
	one := corev1.ResourceList{}
	addRequests(one, asks.Requests)
	for _, name := range slices.Sorted(maps.Keys(one)) {
		want, taken := one[name], used[name]
		capacity, known := l.capacity.Allocatable[name]
		sum := taken.DeepCopy()
		sum.Add(want)
		if known && !want.IsZero() && sum.Cmp(capacity) > 0 {
			return refuse("OutOf"+string(name), "%s", insufficient(name, want, taken, capacity))
		}
	}
	if node != nil {
		if fits, err := nodeaffinity.GetRequiredNodeAffinity(pod).Match(node); err != nil || !fits {
			return refuse("NodeAffinity", "Predicate NodeAffinity failed: node(s) didn't match Pod's node affinity/selector")
		}
	}
	ports := map[HostPort]int{}
	for uid, held := range l.load.Running {
		if uid != pod.UID && !l.unasked[uid] {
			for _, port := range held.HostPorts {
				ports[port]++
			}
		}
	}
	if slices.ContainsFunc(asks.HostPorts, func(p HostPort) bool { return portTaken(ports, p) }) {
		return refuse("NodePorts", "Predicate NodePorts failed: node(s) didn't have free ports for the requested pod ports")
	}
	if node != nil {
		_, untolerated := corev1helpers.FindMatchingUntoleratedTaint(logr.Discard(), node.Spec.Taints, pod.Spec.Tolerations,
			func(t *corev1.Taint) bool { return t.Effect == corev1.TaintEffectNoExecute }, true)
		if untolerated {
			return refuse("TaintToleration", "Predicate TaintToleration failed: node(s) had taints that the pod didn't tolerate")
		}
	}
	return nil
}

func insufficient(name corev1.ResourceName, want, taken, capacity resource.Quantity) string {
	return fmt.Sprintf("Node didn't have enough resource: %s, requested: %d, used: %d, capacity: %d", name, amount(name, want), amount(name, taken),
		amount(name, capacity))
}

// amount is a quantity in the kubelet's unit: thousandths of a processor, else the plain number.
func amount(name corev1.ResourceName, q resource.Quantity) int64 {
	if name == corev1.ResourceCPU {
		return q.MilliValue()
	}
	return q.Value()
}

// specRequests is what a pod's spec asks for, whatever the pod has.
func specRequests(pod *corev1.Pod) corev1.ResourceList {
	return resourcehelper.PodRequests(pod, resourcehelper.PodResourcesOptions{})
}

// ShuttingDown is why a node whose host shuts down takes no more pods.
const ShuttingDown = "node is shutting down"
