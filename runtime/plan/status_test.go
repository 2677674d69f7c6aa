package plan

import (
	"reflect"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"shoal/runtime/engine"
)

func TestTerminationTimesOfUnstartedContainer(t *testing.T) {
	end := time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC)
	p := &planner{pod: &corev1.Pod{}, state: &PodState{}, rec: &Record{}}
	if got := p.termination(&engine.ContainerState{ExitCode: 137, FinishedAt: end}); !got.StartedAt.Time.Equal(end) {
		t.Errorf("%+v", got)
	}
}

func TestMergeStatusKeepsForeignConditions(t *testing.T) {
	cond := func(kind corev1.PodConditionType, s corev1.ConditionStatus) corev1.PodCondition {
		return corev1.PodCondition{Type: kind, Status: s}
	}
	stored := corev1.PodStatus{Phase: corev1.PodFailed,
		Conditions: []corev1.PodCondition{cond("gate", "True"), cond(corev1.PodReady, "True"), cond(corev1.DisruptionTarget, "True")}}
	reported := corev1.PodStatus{Phase: corev1.PodRunning, Conditions: []corev1.PodCondition{cond("gate", "False"), cond(corev1.PodReady, "False")}}
	got := MergeStatus(stored, reported)
	want := []corev1.PodCondition{cond("gate", "True"), cond(corev1.DisruptionTarget, "True"), cond(corev1.PodReady, "False")}
	if got.Phase != corev1.PodFailed || !reflect.DeepEqual(got.Conditions, want) {
		t.Errorf("%+v", got)
	}
}

func TestRestartRules(t *testing.T) {
	pod := &corev1.Pod{Spec: corev1.PodSpec{RestartPolicy: corev1.RestartPolicyNever}}
	c := &corev1.Container{RestartPolicyRules: []corev1.ContainerRestartRule{{Action: corev1.ContainerRestartRuleActionRestart,
		ExitCodes: &corev1.ContainerRestartRuleOnExitCodes{Operator: corev1.ContainerRestartRuleOnExitCodesOpIn, Values: []int32{42}}}}}
	if !shouldRestart(pod, c, 42) || shouldRestart(pod, c, 1) {
		t.Error("the rule for exit code 42 is not followed")
	}
	c.RestartPolicy = new(corev1.ContainerRestartPolicyOnFailure)
	if !shouldRestart(pod, c, 1) || shouldRestart(pod, c, 0) {
		t.Error("the container's own policy is not followed")
	}
}

// The termination messages of a pod with many containers must not bloat its status.
func TestTerminationMessagesShareTheLimit(t *testing.T) {
	pod := &corev1.Pod{Spec: corev1.PodSpec{Containers: make([]corev1.Container, 6)}}
	state := &PodState{Messages: map[string]string{"id": strings.Repeat("x", 4096)}}
	p := &planner{pod: pod, state: state}
	if got := len(p.termination(&engine.ContainerState{ID: "id"}).Message); got != 2048 {
		t.Errorf("%d bytes of 12 KiB for six containers", got)
	}
}
