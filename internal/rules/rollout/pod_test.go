package rollout

import (
	"testing"

	corev1 "k8s.io/api/core/v1"

	"shoal/internal/rules/annotations"
)

func TestPodProblemOfAnExitedServer(t *testing.T) {
	for value, fatal := range map[string]bool{annotations.ExitStops: true, annotations.ExitCompletes: false, "": false} {
		pod := &corev1.Pod{Spec: corev1.PodSpec{RestartPolicy: corev1.RestartPolicyAlways, Containers: []corev1.Container{{Name: "c"}}}}
		pod.Annotations = map[string]string{annotations.OnExit: value}
		exited := corev1.ContainerState{Terminated: &corev1.ContainerStateTerminated{}}
		pod.Status.ContainerStatuses = []corev1.ContainerStatus{{Name: "c", State: exited}}
		if problem, _ := PodProblem(pod); problem.Fatal != fatal {
			t.Errorf("%q: %+v", value, problem)
		}
	}
}
