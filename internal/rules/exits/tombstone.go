package exits

import (
	"encoding/json"
	"maps"
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"shoal/internal/rules/annotations"
)

// Tombstone is the scheduling gate of a tombstone, which nothing removes. It is also the annotation that has the tombstone's status, because the
// API creates every pod with a status of its own.
const Tombstone = "shoal.io/tombstone"

// The termination of a container that was lost, as the kubelet reports it.
const (
	reasonLost  = "ContainerStatusUnknown"
	exitUnknown = 137
)

// IsTombstone reports whether a pod only stands for one that has exited.
func IsTombstone(pod *corev1.Pod) bool {
	return slices.Contains(pod.Spec.SchedulingGates, corev1.PodSchedulingGate{Name: Tombstone})
}

// Entomb turns a pod that was made from the template of a final one into its tombstone. A tombstone has no volumes and no ports, so nothing takes
// it for a user of those. It keeps what admission may insist on.
func Entomb(pod, final *corev1.Pod, now metav1.Time) {
	status, _ := json.Marshal(statusOfTombstone(final, now)) // API types always encode
	pod.Labels = maps.Clone(final.Labels)
	pod.Annotations = map[string]string{annotations.OnExit: final.Annotations[annotations.OnExit], Tombstone: string(status)}
	if RunsOnce(final) {
		pod.Annotations[annotations.OnCrash] = annotations.ExitStops
	}
	pod.Finalizers = nil
	spec := pod.Spec
	pod.Spec = corev1.PodSpec{
		SchedulingGates: []corev1.PodSchedulingGate{{Name: Tombstone}}, RestartPolicy: spec.RestartPolicy, SecurityContext: spec.SecurityContext,
		HostUsers: spec.HostUsers, Resources: spec.Resources, AutomountServiceAccountToken: new(false),
	}
	for _, c := range spec.Containers {
		pod.Spec.Containers = append(pod.Spec.Containers, corev1.Container{
			Name: c.Name, Image: c.Image, Command: c.Command, Args: c.Args, SecurityContext: c.SecurityContext,
			Resources: corev1.ResourceRequirements{Requests: c.Resources.Requests, Limits: c.Resources.Limits},
		})
	}
}

// PendingStatus returns the status that a tombstone still has to get.
func PendingStatus(pod *corev1.Pod) (status corev1.PodStatus, lacks bool) {
	if !IsTombstone(pod) || IsFinal(pod) || json.Unmarshal([]byte(pod.Annotations[Tombstone]), &status) != nil {
		return status, false
	}
	// A template can have the annotation too. Its author must not choose the pod's addresses, nor a phase that has it replaced again and again.
	status = corev1.PodStatus{
		Phase: corev1.PodRunning, QOSClass: pod.Status.QOSClass, StartTime: status.StartTime, Conditions: status.Conditions,
		ContainerStatuses: status.ContainerStatuses,
	}
	return status, Reason(&status) != "" && pod.Annotations[annotations.OnExit] != ""
}

// statusOfTombstone is the status that a final pod has on a healthy node.
func statusOfTombstone(final *corev1.Pod, now metav1.Time) corev1.PodStatus {
	reason := Reason(&final.Status)
	status := corev1.PodStatus{StartTime: final.Status.StartTime}
	ready := corev1.ConditionTrue
	var ended metav1.Time
	for _, c := range final.Spec.Containers {
		s := lastStatus(final, c, now)
		end := s.State.Terminated
		s.Ready = reason == ReasonExited && end.ExitCode == 0 && final.Annotations[annotations.OnExit] == annotations.ExitCompletes
		if !s.Ready {
			ready = corev1.ConditionFalse
		}
		if ended.Before(&end.FinishedAt) {
			ended = end.FinishedAt
		}
		status.ContainerStatuses = append(status.ContainerStatuses, s)
	}
	if ended.IsZero() || now.Before(&ended) { // the node's clock may be ahead
		ended = now
	}
	status.Conditions = []corev1.PodCondition{
		{Type: corev1.PodReady, Status: ready, LastTransitionTime: ended},
		{Type: corev1.ContainersReady, Status: ready, LastTransitionTime: ended},
		{
			Type: Condition, Status: corev1.ConditionTrue, LastTransitionTime: ended, Reason: reason,
			Message: "This pod keeps the result of pod " + final.Name + ", which ran on node " + final.Spec.NodeName + ".",
		},
	}
	return status
}

// lastStatus returns a container's last termination. One that its node never reported counts as lost.
func lastStatus(pod *corev1.Pod, c corev1.Container, now metav1.Time) corev1.ContainerStatus {
	s := corev1.ContainerStatus{Name: c.Name, Image: c.Image, Started: new(false)}
	s.State.Terminated = &corev1.ContainerStateTerminated{Reason: reasonLost, ExitCode: exitUnknown}
	for _, old := range pod.Status.ContainerStatuses {
		if old.Name != c.Name {
			continue
		}
		s.RestartCount, s.ImageID = old.RestartCount, old.ImageID
		if old.State.Terminated != nil {
			s.State.Terminated = old.State.Terminated.DeepCopy()
		}
	}
	if s.State.Terminated.FinishedAt.IsZero() {
		s.State.Terminated.FinishedAt = now
	}
	return s
}
