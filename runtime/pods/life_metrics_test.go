package pods_test

import (
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	corev1 "k8s.io/api/core/v1"

	"shoal/runtime/plan"
	"shoal/runtime/pods/podstest"
)

func TestBeginningsAndEndsAreCounted(t *testing.T) {
	bubble(t, func(t *testing.T, r *rig) {
		r.engine.Program = programs(map[string]podstest.Program{"main": {RunFor: time.Second, ExitCode: 3}, "bogus": {StartErr: "no such file"}})
		r.start()
		pod := newPod("web", policy(corev1.RestartPolicyNever), func(p *corev1.Pod) {
			p.Spec.HostUsers = new(false)
			p.Spec.Containers = append(p.Spec.Containers, newContainer("bogus"))
		})
		r.agent.Set([]*corev1.Pod{pod})
		after(3 * time.Second)
		wantMetrics(t, r,
			"kubelet_started_pods_total 1\n", "kubelet_started_user_namespaced_pods_total 1\n", "kubelet_started_user_namespaced_pods_errors_total 1\n",
			`kubelet_started_containers_total{container_type="container"} 2`,
			`kubelet_started_containers_errors_total{code="RunContainerError",container_type="container"} 1`,
			`kubelet_terminated_containers_total{container_type="container",exit_code="3",reason="Error"} 1`,
			`kubelet_runtime_operations_total{operation_type="start_container"} 2`,
			`kubelet_runtime_operations_errors_total{operation_type="start_container"} 1`,
			`kubelet_runtime_operations_errors_total{operation_type="run_podsandbox"} 0`,
			`kubelet_runtime_operations_duration_seconds_count{operation_type="create_container"} 2`,
		)
	})
}

func wantMetrics(t *testing.T, r *rig, wanted ...string) {
	t.Helper()
	registry := prometheus.NewPedanticRegistry()
	registry.MustRegister(r.agent.Collectors()...)
	scrape := httptest.NewRecorder()
	promhttp.HandlerFor(registry, promhttp.HandlerOpts{}).ServeHTTP(scrape, httptest.NewRequest("GET", "/", nil))
	for _, want := range wanted {
		if !strings.Contains(scrape.Body.String(), want) {
			t.Fatalf("no %q in\n%s", want, scrape.Body)
		}
	}
}

// TestAPodStartIsObservedOnce: neither a container's restart nor the adoption by the next agent is a pod's start.
func TestAPodStartIsObservedOnce(t *testing.T) {
	bubble(t, func(t *testing.T, r *rig) {
		r.engine.Latency = time.Second
		r.engine.Program = programs(map[string]podstest.Program{"main": {RunFor: 80 * time.Second, ExitCode: 1}})
		r.start()
		pod := newPod("web")
		r.agent.Set([]*corev1.Pod{pod})
		after(140 * time.Second)
		wantMetrics(t, r,
			"kubelet_pod_start_duration_seconds_count 1\n",
			`kubelet_pod_start_duration_seconds_bucket{le="1"} 0`, `kubelet_pod_start_duration_seconds_bucket{le="10"} 1`,
			`kubelet_pod_worker_duration_seconds_bucket{operation_type="create",le="1"} 0`,
			`kubelet_pod_worker_duration_seconds_count{operation_type="create"} 1`, `kubelet_pod_worker_duration_seconds_count{operation_type="sync"} 1`,
			"kubelet_pleg_relist_duration_seconds_count 2\n", "kubelet_pleg_relist_interval_seconds_sum 60\n",
		)
		r.stop()
		r.start(pod)
		after(10 * time.Second)
		wantMetrics(t, r, "kubelet_pod_start_duration_seconds_count 0\n")
	})
}

func TestAnEvictionIsCountedOnce(t *testing.T) {
	bubble(t, func(t *testing.T, r *rig) {
		const series = `kubelet_evictions{eviction_signal="memory.available"} `
		r.start()
		pod := newPod("web")
		r.agent.Set([]*corev1.Pod{pod})
		after(time.Second)
		wantMetrics(t, r, series+"0\n")
		for range 2 {
			r.agent.Disrupt(pod.UID, plan.SignalMemory, "low on memory")
			after(5 * time.Second)
		}
		wantMetrics(t, r, series+"1\n")
		r.stop()
		r.start(pod)
		after(5 * time.Second)
		wantMetrics(t, r, series+"0\n")
	})
}

// TestDeletedPodsTellHowTheyEnded: who watches never sees a pod vanish that ran when he last heard of it.
func TestDeletedPodsTellHowTheyEnded(t *testing.T) {
	bubble(t, func(t *testing.T, r *rig) {
		r.start()
		pod := newPod("web")
		r.agent.Set([]*corev1.Pod{pod})
		after(time.Second)
		r.agent.Upsert(deleting(pod, 1))
		after(5 * time.Second)
		s := r.cluster.status(pod)
		if c := containerStatus(t, s, "main"); !r.cluster.isDeleted(pod) || c.State.Terminated == nil || s.Phase != corev1.PodSucceeded && s.Phase != corev1.PodFailed {
			t.Errorf("deleted %v, last in phase %s with %+v", r.cluster.isDeleted(pod), s.Phase, c.State)
		}
	})
}

func TestAnotherImageStartsAtOnce(t *testing.T) {
	bubble(t, func(t *testing.T, r *rig) {
		r.engine.Program = programs(map[string]podstest.Program{"main": {RunFor: time.Second, ExitCode: 1}})
		r.start()
		pod := newPod("web")
		r.agent.Set([]*corev1.Pod{pod})
		after(2 * time.Minute)
		before := containerStatus(t, r.cluster.status(pod), "main")
		fixed := pod.DeepCopy()
		fixed.Spec.Containers[0].Image += "-fixed"
		r.agent.Upsert(fixed)
		after(3 * time.Second)
		if c := containerStatus(t, r.cluster.status(pod), "main"); before.State.Waiting == nil || c.RestartCount != before.RestartCount+1 {
			t.Errorf("%d restarts in %+v, then %d in %+v", before.RestartCount, before.State, c.RestartCount, c.State)
		}
	})
}
