package pods_test

import (
	"slices"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"shoal/runtime/engine"
	"shoal/runtime/pods/podstest"
)

// TestAllContainersBeginAnew: a container that ends as a RestartAllContainers rule says takes the pod back to its first init container, also
// where nothing else would ever restart, and a restart of the agent in between makes no difference.
func TestAllContainersBeginAnew(t *testing.T) {
	bubble(t, func(t *testing.T, r *rig) {
		r.engine.Program = func(spec engine.ContainerSpec) podstest.Program {
			switch {
			case spec.Name == "prepare":
				return podstest.Program{RunFor: time.Second}
			case spec.Name == "worker" && spec.Attempt < 2:
				return podstest.Program{RunFor: 5 * time.Second, ExitCode: 42}
			}
			return podstest.Program{StopDelay: time.Second} // without grace it is killed
		}
		r.start()
		pod := newPod("job", policy(corev1.RestartPolicyNever), func(p *corev1.Pod) {
			worker := newContainer("worker")
			worker.RestartPolicy = new(corev1.ContainerRestartPolicyNever)
			worker.RestartPolicyRules = []corev1.ContainerRestartRule{{
				Action:    corev1.ContainerRestartRuleActionRestartAllContainers,
				ExitCodes: &corev1.ContainerRestartRuleOnExitCodes{Operator: corev1.ContainerRestartRuleOnExitCodesOpIn, Values: []int32{42}},
			}}
			p.Spec.InitContainers = []corev1.Container{newContainer("prepare"), sidecar("proxy")}
			p.Spec.Containers = append(p.Spec.Containers, worker)
		})
		r.agent.Set([]*corev1.Pod{pod})
		after(7 * time.Second)
		if got := r.engine.Running(); !slices.Equal(got, []string{"job/prepare"}) {
			t.Errorf("after the worker's end %q run", got)
		}
		if s := r.cluster.status(pod); containerStatus(t, s, "main").State.Terminated.Reason != "RestartingAllContainers" {
			t.Errorf("the other container: %+v", containerStatus(t, s, "main"))
		}
		r.stop()
		r.start(pod)
		after(2 * time.Second)
		s := r.cluster.status(pod)
		if got := r.engine.Running(); s.Phase != corev1.PodRunning || !slices.Equal(got, []string{"job/main", "job/proxy", "job/worker"}) {
			t.Errorf("%s, %q run", s.Phase, got)
		}
		for _, name := range []string{"prepare", "proxy", "main", "worker"} {
			if c := containerStatus(t, s, name); c.RestartCount != 1 || c.LastTerminationState.Terminated == nil {
				t.Errorf("%s: %+v", name, c)
			}
		}
		after(6 * time.Second) // the second failure is backed off from, and only the worker waits meanwhile
		if got := r.engine.Running(); !slices.Equal(got, []string{"job/main", "job/proxy"}) {
			t.Errorf("during the back-off %q run", got)
		}
		after(15 * time.Second)
		if s := r.cluster.status(pod); containerStatus(t, s, "prepare").RestartCount != 2 || containerStatus(t, s, "worker").State.Running == nil {
			t.Errorf("after the back-off: %+v", s)
		}
	})
}
