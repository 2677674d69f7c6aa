package pods_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"shoal/runtime/engine"
	"shoal/runtime/pods"
	"shoal/runtime/pods/podstest"
)

// tenantPod has an image of its own, so that it must be pulled.
func tenantPod(namespace string, n int) *corev1.Pod {
	return newPod(fmt.Sprint(namespace, "-", n), func(pod *corev1.Pod) {
		pod.Namespace = namespace
		pod.Spec.Containers[0].Image = pod.Name + ":1"
	})
}

func TestHungStartsHoldUpNoOtherNamespace(t *testing.T) {
	for verb, want := range map[string]struct{ hung, stuck int }{"create": {8, 8}, "pull": {4, 0}} {
		t.Run(verb, func(t *testing.T) {
			bubble(t, func(t *testing.T, r *rig) {
				unblock := make(chan struct{})
				hang := func(call, name string) {
					if call == verb && strings.HasPrefix(name, "bad") {
						<-unblock // as in a system call, whatever the context says
					}
				}
				r.engine.Program = func(spec engine.ContainerSpec) podstest.Program {
					hang("create", spec.PodName)
					return podstest.Program{}
				}
				r.engine.PullErr = func(ref string) error { hang("pull", ref); return nil }
				r.start()
				for n := range 20 {
					r.agent.Upsert(tenantPod("bad", n))
				}
				after(time.Second)
				for n := range 20 {
					r.agent.Upsert(tenantPod("good", n))
				}
				after(5 * time.Second)
				for n := range 20 {
					if phase := r.cluster.status(tenantPod("good", n)).Phase; phase != corev1.PodRunning {
						t.Errorf("pod %d of the other namespace is %s", n, phase)
					}
				}
				if stuck := r.agent.StuckStarts(); len(stuck) > 0 {
					t.Errorf("reported too early: %v", stuck)
				}
				after(pods.StuckAfter)
				if got := len(r.callsWith(verb + " bad")); got != want.hung {
					t.Errorf("%d calls hang, want %d", got, want.hung)
				}
				stuck := r.agent.StuckStarts()
				innocent := slices.ContainsFunc(stuck, func(name string) bool { return !strings.HasPrefix(name, "bad/bad-") })
				if len(stuck) != want.stuck || innocent || r.cluster.eventCount("StartStuck") != want.stuck {
					t.Errorf("reported %v, with %d events", stuck, r.cluster.eventCount("StartStuck"))
				}
				close(unblock)
				after(time.Second)
				if stuck, last := r.agent.StuckStarts(), r.cluster.status(tenantPod("bad", 19)); len(stuck) > 0 || last.Phase != corev1.PodRunning {
					t.Errorf("afterwards %v are reported, and the last pod is %s", stuck, last.Phase)
				}
			})
		})
	}
}

func TestSlowStartsDoNotQueueAheadOfOtherNamespaces(t *testing.T) {
	bubble(t, func(t *testing.T, r *rig) {
		r.engine.Program = func(spec engine.ContainerSpec) podstest.Program {
			if strings.HasPrefix(spec.PodName, "bad") {
				time.Sleep(4 * time.Second)
			}
			return podstest.Program{}
		}
		r.start()
		for n := range 40 {
			r.agent.Upsert(tenantPod("bad", n))
		}
		after(time.Second)
		r.agent.Upsert(tenantPod("good", 0))
		after(8 * time.Second) // one wait for the sandbox, and one for the container
		if phase := r.cluster.status(tenantPod("good", 0)).Phase; phase != corev1.PodRunning {
			t.Errorf("the pod of the other namespace is %s", phase)
		}
	})
}
