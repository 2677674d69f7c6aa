package exits

import (
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"shoal/internal/rules/annotations"
)

func TestTombstoneKeepsTheResult(t *testing.T) {
	now := metav1.NewTime(time.Date(2026, 6, 1, 0, 0, 0, 0, time.UTC))
	exited := func(code int32) corev1.ContainerState {
		return corev1.ContainerState{Terminated: &corev1.ContainerStateTerminated{ExitCode: code, FinishedAt: metav1.NewTime(now.Add(time.Hour))}}
	}
	for name, c := range map[string]struct {
		onExit, reason string
		state          corev1.ContainerState
		code           int32
		ready          bool
	}{
		"a seed":                   {annotations.ExitCompletes, ReasonExited, exited(0), 0, true},
		"a failure":                {annotations.ExitCompletes, ReasonExited, exited(3), 3, false},
		"a server":                 {annotations.ExitStops, ReasonExited, exited(0), 0, false},
		"exit 0 when it's stopped": {annotations.ExitCompletes, ReasonInterrupted, exited(0), 0, false},
		"a lost node":              {annotations.ExitCompletes, ReasonInterrupted, corev1.ContainerState{}, exitUnknown, false},
	} {
		final := &corev1.Pod{Spec: corev1.PodSpec{
			RestartPolicy: corev1.RestartPolicyAlways, Volumes: []corev1.Volume{{Name: "rows"}},
			Containers: []corev1.Container{{Name: "c", VolumeMounts: []corev1.VolumeMount{{Name: "rows"}}}},
		}}
		final.Annotations = map[string]string{annotations.OnExit: c.onExit, annotations.OnCrash: annotations.ExitStops}
		pod := final.DeepCopy()
		final.Status.Conditions = []corev1.PodCondition{{Type: Condition, Status: corev1.ConditionTrue, Reason: c.reason}}
		final.Status.ContainerStatuses = []corev1.ContainerStatus{{Name: "c", State: c.state}}

		Entomb(pod, final, now)
		status, lacks := PendingStatus(pod)
		pod.Status = status
		if _, again := PendingStatus(pod); !lacks || again || !IsTombstone(pod) ||
			len(pod.Spec.Volumes)+len(pod.Spec.Containers[0].VolumeMounts) > 0 {
			t.Fatalf("%s: the tombstone is %+v", name, pod)
		}
		ready := status.Conditions[0]
		if !annotations.HasExited(pod) || Reason(&status) != c.reason || status.ContainerStatuses[0].State.Terminated.ExitCode != c.code ||
			(ready.Status == corev1.ConditionTrue) != c.ready || now.Before(&ready.LastTransitionTime) {
			t.Errorf("%s: the status is %+v", name, status)
		}
	}
}

// A leader that accepted one of these would write the status again and again.
func TestForgedTombstoneGetsNoStatus(t *testing.T) {
	for _, text := range []string{"", "{", "{}", `{"phase":"Running"}`} {
		pod := &corev1.Pod{Spec: corev1.PodSpec{SchedulingGates: []corev1.PodSchedulingGate{{Name: Tombstone}}}}
		pod.Annotations = map[string]string{annotations.OnExit: annotations.ExitCompletes, Tombstone: text}
		if _, lacks := PendingStatus(pod); lacks {
			t.Errorf("%q is written", text)
		}
	}
}

func TestForgedTombstoneGetsNoAddress(t *testing.T) {
	pod := &corev1.Pod{Spec: corev1.PodSpec{SchedulingGates: []corev1.PodSchedulingGate{{Name: Tombstone}}}}
	pod.Annotations = map[string]string{
		annotations.OnExit: annotations.ExitCompletes,
		Tombstone:          `{"phase":"Failed","podIP":"10.0.0.1","conditions":[{"type":"shoal.io/Exited","status":"True","reason":"Exited"}]}`,
	}
	if status, _ := PendingStatus(pod); status.PodIP != "" || status.Phase != corev1.PodRunning {
		t.Errorf("the status is %+v", status)
	}
}
