// Package filleddisk has the rules for a pod that was evicted because its ephemeral storage filled its node's disk. The node marks the pod, the
// workload controllers delay its replacement, and the diagnosis reports both. A pod whose claim or host path fills the disk is paused instead.
package filleddisk

import (
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
)

// Condition is the pod condition that the node adds to such a pod. Its message names the node and the disk.
const Condition corev1.PodConditionType = "shoal.io/FilledDisk"

// The delays of a replacement. A replacement most likely fills the next node's disk, so the attempts are limited.
const (
	FirstDelay  = time.Minute
	RepeatDelay = 5 * time.Minute
	// MaxAttempts is the number of attempts within Window after which no replacement is created.
	MaxAttempts = 3
	Window      = 24 * time.Hour
)

// Of returns the pod's Condition, or nil.
func Of(pod *corev1.Pod) *corev1.PodCondition {
	i := slices.IndexFunc(pod.Status.Conditions, func(c corev1.PodCondition) bool { return c.Type == Condition && c.Status == corev1.ConditionTrue })
	if i < 0 {
		return nil
	}
	return &pod.Status.Conditions[i]
}

// ReasonPaused is the reason of a paused pod's readiness conditions, and of the event about the pause.
const ReasonPaused = "PausedForDiskSpace"

// Paused returns the condition that says why a pod is paused, or nil.
func Paused(pod *corev1.Pod) *corev1.PodCondition {
	i := slices.IndexFunc(pod.Status.Conditions, func(c corev1.PodCondition) bool {
		return c.Type == corev1.ContainersReady && c.Reason == ReasonPaused
	})
	if i < 0 {
		return nil
	}
	return &pod.Status.Conditions[i]
}

// Delay says which replacements a controller does not create yet. The zero value delays none.
type Delay struct {
	// Pods were evicted in the latest attempt. The controller creates that many pods fewer until Until.
	Pods  []*corev1.Pod
	Until time.Time
	// Attempts counts the attempts within Window.
	Attempts int
}

// String says why pods are missing. The delay must have pods.
func (d Delay) String() string {
	pod := d.Pods[0]
	return fmt.Sprintf("pod %s filled the disk of node %s (attempt %d of %d), and is not replaced before %s unless it is deleted",
		pod.Name, pod.Spec.NodeName, min(d.Attempts, MaxAttempts), MaxAttempts, d.Until.UTC().Format("2006-01-02 15:04:05 UTC"))
}

// DelayOf returns the delay for the pods of one controller. Replicas that existed at the same time belong to one attempt. The evicted pods are the
// only state, so deleting them ends the delay.
func DelayOf(pods []*corev1.Pod, now time.Time) Delay {
	evictedAt := func(pod *corev1.Pod) time.Time { return Of(pod).LastTransitionTime.Time }
	var evicted []*corev1.Pod
	for _, pod := range pods {
		if Of(pod) != nil && pod.DeletionTimestamp == nil && now.Sub(evictedAt(pod)) < Window {
			evicted = append(evicted, pod)
		}
	}
	slices.SortStableFunc(evicted, func(a, b *corev1.Pod) int { return evictedAt(a).Compare(evictedAt(b)) })
	var d Delay
	for _, pod := range evicted {
		if len(d.Pods) == 0 || pod.CreationTimestamp.After(evictedAt(d.Pods[0])) {
			d.Pods = nil
			d.Attempts++
		}
		d.Pods = append(d.Pods, pod)
	}
	switch {
	case d.Attempts == 0:
	case d.Attempts == 1:
		d.Until = evictedAt(evicted[len(evicted)-1]).Add(FirstDelay)
	case d.Attempts < MaxAttempts:
		d.Until = evictedAt(evicted[len(evicted)-1]).Add(RepeatDelay)
	default:
		d.Until = evictedAt(evicted[0]).Add(Window)
	}
	if !d.Until.After(now) {
		return Delay{}
	}
	return d
}

// KeptUntil returns until when a StatefulSet or DaemonSet keeps an evicted pod instead of replacing it; zero for other pods. These controllers
// delete a pod to replace it, so they cannot count attempts.
func KeptUntil(pod *corev1.Pod) time.Time {
	if condition := Of(pod); condition != nil {
		return condition.LastTransitionTime.Add(RepeatDelay)
	}
	return time.Time{}
}
