package rollout

import (
	"strings"
	"testing"
	"unicode/utf8"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
)

func TestPolicyValues(t *testing.T) {
	for value, want := range map[string]string{"rollback": Rollback, "report": Report, "Rollback": "", "true": "", "": ""} {
		if got, err := Policy(map[string]string{OnFailure: value}); got != want || (err == nil) != (want != "") {
			t.Errorf("%q: got %q, %v", value, got, err)
		}
	}
	if got, err := Policy(nil); got != "" || err != nil {
		t.Errorf("no annotation: got %q, %v", got, err)
	}
}

func TestOutcomeOfADeployment(t *testing.T) {
	failed := appsv1.DeploymentCondition{Type: appsv1.DeploymentProgressing, Reason: ReasonFailed, Message: "it crashed"}
	back := appsv1.DeploymentCondition{Type: RolledBack, Status: corev1.ConditionTrue}
	for name, c := range map[string]struct {
		observed                     int64
		replicas, updated, available int32
		conditions                   []appsv1.DeploymentCondition
		want                         Outcome
	}{
		"complete":            {2, 2, 2, 2, nil, Outcome{State: Good}},
		"stale success":       {1, 2, 2, 2, nil, Outcome{Progressing, "the rollout has not begun", false}},
		"stale failure":       {1, 2, 0, 2, []appsv1.DeploymentCondition{failed}, Outcome{Progressing, "the rollout has not begun", false}},
		"updating":            {2, 3, 1, 2, nil, Outcome{Progressing, "1 of 2 replicas are updated", false}},
		"old pods remain":     {2, 4, 2, 2, nil, Outcome{Progressing, "2 old replicas are still running", false}},
		"not available":       {2, 2, 2, 1, nil, Outcome{Progressing, "1 of 2 replicas are available", false}},
		"failed":              {2, 3, 1, 2, []appsv1.DeploymentCondition{failed}, Outcome{Failed, "it crashed", false}},
		"failed, rolled back": {2, 2, 0, 2, []appsv1.DeploymentCondition{back, failed}, Outcome{Failed, "it crashed", true}},
	} {
		d := &appsv1.Deployment{
			ObjectMeta: metav1.ObjectMeta{Generation: 2}, Spec: appsv1.DeploymentSpec{Replicas: new(int32(2))},
			Status: appsv1.DeploymentStatus{
				ObservedGeneration: c.observed, Conditions: c.conditions,
				Replicas: c.replicas, UpdatedReplicas: c.updated, AvailableReplicas: c.available,
			},
		}
		if got := Of(d); got != c.want {
			t.Errorf("%s: got %+v, want %+v", name, got, c.want)
		}
	}
}

func TestPodProblems(t *testing.T) {
	exited := corev1.ContainerState{Terminated: &corev1.ContainerStateTerminated{ExitCode: 1, Message: "starting\npanic: \x1b[31mno database\n"}}
	running := corev1.ContainerState{Running: &corev1.ContainerStateRunning{}}
	waiting := func(reason, message string) corev1.ContainerState {
		return corev1.ContainerState{Waiting: &corev1.ContainerStateWaiting{Reason: reason, Message: message}}
	}
	const crashed = "container app of pod web exited 3 times, last with code 1 (Error): panic: [31mno database"
	for name, c := range map[string]struct {
		status corev1.ContainerStatus
		cause  string
	}{
		"second exit":    {corev1.ContainerStatus{RestartCount: 1, State: waiting("CrashLoopBackOff", ""), LastTerminationState: exited}, ""},
		"third attempt":  {corev1.ContainerStatus{RestartCount: 2, State: running, LastTerminationState: exited}, ""},
		"third exit":     {corev1.ContainerStatus{RestartCount: 2, State: exited}, crashed},
		"third back-off": {corev1.ContainerStatus{RestartCount: 2, State: waiting("CrashLoopBackOff", ""), LastTerminationState: exited}, crashed},
		"recovered":      {corev1.ContainerStatus{RestartCount: 9, State: running, LastTerminationState: exited, Ready: true}, ""},
		"completed init": {corev1.ContainerStatus{RestartCount: 2, State: exited, Ready: true}, ""},
		"slow pull":      {corev1.ContainerStatus{State: waiting("ContainerCreating", "")}, ""},
		"image not found": {corev1.ContainerStatus{State: waiting("ErrImagePull", "404")},
			"container app of pod web cannot start (ErrImagePull): 404"},
	} {
		c.status.Name = "app"
		statuses := []corev1.ContainerStatus{c.status}
		for _, status := range []corev1.PodStatus{{ContainerStatuses: statuses}, {InitContainerStatuses: statuses}} {
			pod := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: "web"}, Status: status}
			if got, found := PodProblem(pod); got.Cause != c.cause || found != (c.cause != "") || got.Fatal != (c.cause == crashed) {
				t.Errorf("%s: got %+v, want %q", name, got, c.cause)
			}
			pod.DeletionTimestamp = &metav1.Time{}
			if got, found := PodProblem(pod); found {
				t.Errorf("%s: a terminating pod has the problem %+v", name, got)
			}
		}
	}
	if got := detail("x" + strings.Repeat("ä", 4096)); len(got) > maxDetail+5 || !utf8.ValidString(got) {
		t.Errorf("a long message became %d bytes: %q", len(got), got)
	}
}

func TestCheckWarnings(t *testing.T) {
	on := metav1.ObjectMeta{Annotations: map[string]string{OnFailure: Rollback}}
	probed := corev1.PodTemplateSpec{Spec: corev1.PodSpec{Containers: []corev1.Container{{ReadinessProbe: &corev1.Probe{}}}}}
	for name, c := range map[string]struct {
		object runtime.Object
		want   string
	}{
		"no annotation":   {&appsv1.Deployment{}, ""},
		"a probe":         {&appsv1.Deployment{ObjectMeta: on, Spec: appsv1.DeploymentSpec{Template: probed}}, ""},
		"minReadySeconds": {&appsv1.Deployment{ObjectMeta: on, Spec: appsv1.DeploymentSpec{MinReadySeconds: 1}}, ""},
		"neither":         {&appsv1.Deployment{ObjectMeta: on}, "without a readiness probe"},
		"unknown value":   {&appsv1.Deployment{ObjectMeta: metav1.ObjectMeta{Annotations: map[string]string{OnFailure: "undo"}}}, `value "undo"`},
		"in the template": {&appsv1.Deployment{Spec: appsv1.DeploymentSpec{Template: corev1.PodTemplateSpec{ObjectMeta: on}}}, "move it"},
		"a StatefulSet":   {&appsv1.StatefulSet{ObjectMeta: on}, "only Deployments"},
	} {
		if err := Check(c.object); (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: got %v, want %q", name, err, c.want)
		}
	}
}
