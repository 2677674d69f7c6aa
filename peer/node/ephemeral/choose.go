package ephemeral

import (
	"cmp"
	"fmt"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	resourcehelper "k8s.io/component-helpers/resource"
	corev1helpers "k8s.io/component-helpers/scheduling/corev1"

	"shoal/internal/bytesize"
	"shoal/internal/order"
	"shoal/runtime/plan"
)

// amount is disk usage, or a lack of free space.
type amount struct{ bytes, inodes int64 }

func (a amount) plus(b amount) amount  { return amount{a.bytes + b.bytes, a.inodes + b.inodes} }
func (a amount) minus(b amount) amount { return amount{a.bytes - b.bytes, a.inodes - b.inodes} }
func (a amount) covers(b amount) bool  { return a.bytes >= b.bytes && a.inodes >= b.inodes }

// usage is a pod's ephemeral storage on the data directory's disk.
type usage struct {
	pod         *corev1.Pod
	total, logs amount
	// dirs has all of it but the logs and the deleted files.
	dirs []string
}

const (
	// A pod that uses less than this is not worth its eviction.
	minBytes  = 16 << 20
	minInodes = 1000
	// A controller is to blame if its pods exceed their requests by this fraction of the disk. Ordinary evictions begin with 15 % free, so a pod
	// that outruns them has used more.
	blameDivisor = 10
)

// victim is a pod to evict.
type victim struct {
	usage
	// forInodes is set if the disk lacks only inodes.
	forInodes bool
	blamed    bool
}

// choose returns the pods whose eviction frees what is missing, or none if all of them together would not. size is that of the disk.
//
// Finished pods go first, and blameless critical pods last. Otherwise the pod that exceeds its request most goes first. Unlike the kubelet, this
// ignores priorities, because the disk stays full until the pod that fills it is stopped. Static pods are never evicted.
func choose(all []usage, missing, size amount) (victims []victim) {
	forInodes := missing.bytes == 0
	used, least := func(a amount) int64 { return a.bytes }, int64(minBytes)
	if forInodes {
		used, least = func(a amount) int64 { return a.inodes }, minInodes
	}
	excess := func(u *usage) int64 {
		requests := resourcehelper.PodRequests(u.pod, resourcehelper.PodResourcesOptions{})
		return used(u.total.minus(amount{bytes: requests.StorageEphemeral().Value()}))
	}
	var candidates []usage
	byController := map[types.UID]int64{}
	for _, u := range all {
		if used(u.total) >= least && !plan.IsStatic(u.pod) {
			candidates = append(candidates, u)
			byController[controllerOf(u.pod)] += excess(&u)
		}
	}
	blamed := func(u *usage) bool { return byController[controllerOf(u.pod)] >= used(size)/blameDivisor }
	rank := func(u *usage) int {
		switch {
		case plan.Terminal(u.pod.Status.Phase):
			return 0
		case blamed(u) || corev1helpers.PodPriority(u.pod) < plan.CriticalPriority:
			return 1
		}
		return 2
	}
	order.By(candidates, func(a, b *usage) int {
		return cmp.Or(cmp.Compare(rank(a), rank(b)), cmp.Compare(excess(b), excess(a)), cmp.Compare(a.pod.UID, b.pod.UID))
	})
	var freed int64
	for _, u := range candidates {
		victims = append(victims, victim{usage: u, forInodes: forInodes, blamed: blamed(&u)})
		freed += used(u.total)
		if freed >= used(missing) {
			return victims
		}
	}
	return nil
}

// largest returns the most bytes and the most inodes that any pod uses.
func largest(all []usage) (most amount) {
	for _, u := range all {
		most = amount{max(most.bytes, u.total.bytes), max(most.inodes, u.total.inodes)}
	}
	return most
}

// controllerOf returns the UID of a pod's controller, or else the pod's own.
func controllerOf(pod *corev1.Pod) types.UID {
	if controller := metav1.GetControllerOfNoCopy(pod); controller != nil {
		return controller.UID
	}
	return pod.UID
}

// end is the reason of the eviction. A pod that is not to blame is disrupted, so that its Job may ignore the failure.
func (v victim) end(dataDir string) plan.End {
	used := bytesize.Format(v.total.bytes)
	if v.forInodes {
		used = fmt.Sprintf("%d inodes", v.total.inodes)
	}
	return plan.End{
		Reason: plan.ReasonEvicted, Signal: plan.DiskSignal(v.forInodes), FilledDisk: v.blamed, Disruption: !v.blamed,
		Message: fmt.Sprintf("The disk of %s on node %s was full, and the pod was using %s of ephemeral storage on it.",
			dataDir, v.pod.Spec.NodeName, used),
	}
}
