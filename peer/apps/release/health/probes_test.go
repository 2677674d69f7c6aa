package health

import (
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"shoal/internal/rules/composepod"
)

func TestOnlyAHopelessProbeFailsEarly(t *testing.T) {
	for message, fails := range map[string]bool{
		"sh: curl: not found; the pod listens on 0.0.0.0:80": true, "sh: curl: not found": false,
		"connection refused; the pod listens on 0.0.0.0:3000": false, "connection refused; the pod listens on 127.0.0.1:80": false,
	} {
		pod := running("p", "new", false, 0)
		check := &corev1.Probe{ProbeHandler: corev1.ProbeHandler{Exec: &corev1.ExecAction{Command: []string{"sh", "-c", "curl localhost"}}}}
		pod.Spec.Containers = []corev1.Container{{Name: "main", StartupProbe: check}}
		items, s := web(pod)
		s.ProbeFailures = []corev1.Event{{Message: message, InvolvedObject: corev1.ObjectReference{UID: "p", FieldPath: "spec.containers{main}"}}}
		j := &Judge{Since: since}
		if v := j.Check(items, s, since); v.Failure != nil || !s.NeedsProbeFailures() {
			t.Errorf("%s: at first: %+v", message, v.Failure)
		}
		if v := j.Check(items, s, since.Add(time.Hour)); fails != (v.Failure != nil) {
			t.Errorf("%s: %+v", message, v.Failure)
		}
	}
}

func TestInvalidImageNameFailsAtOnce(t *testing.T) {
	wantFailure(t, check(&Judge{Since: since}, 0)(web(waiting("p", "new", "InvalidImageName", 0))).Failure, "p", "InvalidImageName")
}

func TestGatedServiceNamesItsDependency(t *testing.T) {
	pod := corev1.Pod{ObjectMeta: meta("p", "new")}
	pod.Labels = map[string]string{composepod.ServiceLabel: "web"}
	pod.Spec.SchedulingGates = []corev1.PodSchedulingGate{{Name: "shoal.io/after"}}
	pod.Status.Conditions = []corev1.PodCondition{{Type: corev1.PodScheduled, Message: "waits for deployment/db to be ready"}}
	if v := check(&Judge{Since: since}, 0)(web(pod)); !strings.HasSuffix(v.Waiting[0], "it waits for db to be ready") {
		t.Errorf("%q", v.Waiting)
	}
}

func TestWaitForTheFirstHealthCheckDoesNotCount(t *testing.T) {
	for failed, want := range map[bool]time.Duration{false: 30 * time.Second, true: 0} {
		pod := running("p", "new", false, 0)
		pod.Labels = map[string]string{composepod.ServiceLabel: "web"}
		probe := &corev1.Probe{ProbeHandler: corev1.ProbeHandler{Exec: &corev1.ExecAction{Command: []string{"check"}}}, PeriodSeconds: 30}
		pod.Spec.Containers = []corev1.Container{{Name: "main", StartupProbe: probe, ReadinessProbe: probe}}
		items, s := web(pod)
		if failed {
			s.ProbeFailures = []corev1.Event{{InvolvedObject: corev1.ObjectReference{UID: "p"}}}
		}
		j := &Judge{Since: since}
		var v Verdict
		for age := time.Duration(0); age <= time.Minute; age += 10 * time.Second {
			v = j.Check(items, s, since.Add(age))
		}
		if v.PortWait != want {
			t.Errorf("a check has failed: %t; %s do not count, want %s", failed, v.PortWait, want)
		}
	}
}
