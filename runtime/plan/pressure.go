package plan

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	resourcehelper "k8s.io/component-helpers/resource"
	corev1helpers "k8s.io/component-helpers/scheduling/corev1"
)

// Consumer is a pod's usage of the resource under pressure, in bytes by container name.
type Consumer struct {
	Pod        *corev1.Pod
	Containers map[string]int64
}

func (c Consumer) used() int64 {
	var sum int64
	for _, used := range c.Containers {
		sum += used
	}
	return sum
}

// RankForEviction returns the evictable pods in eviction order: first those that exceed their requests, then by ascending priority, then by how far
// the usage exceeds the request.
// https://kubernetes.io/docs/concepts/scheduling-eviction/node-pressure-eviction/#pod-selection-for-kubelet-eviction
func RankForEviction(consumers []Consumer, name corev1.ResourceName) []Consumer {
	var ranked []Consumer
	for _, c := range consumers {
		if !IsStatic(c.Pod) && corev1helpers.PodPriority(c.Pod) < CriticalPriority && c.Pod.DeletionTimestamp == nil &&
			!Terminal(c.Pod.Status.Phase) {
			ranked = append(ranked, c)
		}
	}
	excess := func(c Consumer) int64 { return c.used() - requestOf(c.Pod, name) }
	within := func(c Consumer) int {
		if excess(c) > 0 {
			return 0
		}
		return 1
	}
	slices.SortFunc(ranked, func(a, b Consumer) int {
		return cmp.Or(cmp.Compare(within(a), within(b)), cmp.Compare(corev1helpers.PodPriority(a.Pod), corev1helpers.PodPriority(b.Pod)),
			cmp.Compare(excess(b), excess(a)), cmp.Compare(a.Pod.UID, b.Pod.UID))
	})
	return ranked
}

// disproportion is the fraction of a disk from which a pod's ephemeral storage counts however large the volumes beside it are.
const disproportion = 10

// Outweighing returns the consumers of a disk that use at least as much as its largest claim or host path, or a tenth of the disk. The others rank
// behind that volume. No eviction frees it, so they would all be evicted in its place.
func Outweighing(consumers []Consumer, largestVolume, diskSize int64) []Consumer {
	return slices.DeleteFunc(slices.Clone(consumers), func(c Consumer) bool { return c.used() < min(largestVolume, diskSize/disproportion) })
}

func requestOf(pod *corev1.Pod, name corev1.ResourceName) int64 {
	requests := resourcehelper.PodRequests(pod, resourcehelper.PodResourcesOptions{})
	amount := requests[name]
	return amount.Value()
}

// Signal is the cause of an eviction, under the kubelet's name for it.
type Signal string

// The node is short of a resource, or the pod exceeds a limit.
const (
	SignalMemory         Signal = "memory.available"
	SignalDiskSpace      Signal = "nodefs.available"
	SignalInodes         Signal = "nodefs.inodesFree"
	SignalEmptyDirLimit  Signal = "emptydirfs.limit"
	SignalPodLimit       Signal = "ephemeralpodfs.limit"
	SignalContainerLimit Signal = "ephemeralcontainerfs.limit"
)

// Signals lists all signals.
var Signals = []Signal{SignalMemory, SignalDiskSpace, SignalInodes, SignalEmptyDirLimit, SignalPodLimit, SignalContainerLimit}

// DiskSignal returns the signal for a disk that is short of inodes, or else of space.
func DiskSignal(fewInodes bool) Signal {
	if fewInodes {
		return SignalInodes
	}
	return SignalDiskSpace
}

// EvictionMessage returns the kubelet's message for a node-pressure eviction.
func EvictionMessage(c Consumer, name corev1.ResourceName) string {
	var text strings.Builder
	fmt.Fprintf(&text, "The node was low on resource: %s. ", name)
	for i := range c.Pod.Spec.Containers {
		container := &c.Pod.Spec.Containers[i]
		request := container.Resources.Requests[name]
		if used := c.Containers[container.Name]; used > request.Value() {
			fmt.Fprintf(&text, "Container %s was using %s, request is %s, has larger consumption of %s. ",
				container.Name, resource.NewQuantity(used, resource.BinarySI), request.String(), name)
		}
	}
	return text.String()
}
