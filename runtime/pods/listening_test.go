package pods_test

import (
	"context"
	"net/netip"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"shoal/internal/rules/composepod"
	"shoal/runtime/plan"
	"shoal/runtime/pods"
)

// sockets has the address on which each pod listens, by the pod's UID.
type sockets struct{ sync.Map }

func (s *sockets) install(r *rig, elsewhere func(context.Context) bool) {
	r.configure = func(c *pods.Config) {
		c.Listeners = func(pid int) ([]netip.AddrPort, error) {
			inventory, err := r.engine.List(r.t.Context())
			for _, container := range inventory.Containers {
				if address, found := s.Load(types.UID(container.PodUID)); found && container.PID == pid {
					return []netip.AddrPort{netip.MustParseAddrPort(address.(string))}, nil
				}
			}
			return nil, err
		}
		if elsewhere != nil {
			c.ServedElsewhere = func(types.NamespacedName) bool { return true }
			c.ListensElsewhere = func(ctx context.Context, _ types.NamespacedName) bool { return elsewhere(ctx) }
		}
	}
}

func (r *rig) expectReady(when string, pod *corev1.Pod, want bool) {
	r.t.Helper()
	if status := r.cluster.status(pod); status.Phase != corev1.PodRunning || plan.IsReady(&status) != want {
		r.t.Fatalf("%s: the pod is %s, and its readiness is %t, want %t", when, status.Phase, !want, want)
	}
}

func TestNewReplicaIsReadyWhenItListens(t *testing.T) {
	for name, elsewhere := range map[string]func(context.Context) bool{
		"beside a replica":          nil,
		"a replica on another node": func(context.Context) bool { return true },
	} {
		t.Run(name, func(t *testing.T) {
			bubble(t, func(t *testing.T, r *rig) {
				var listening sockets
				listening.install(r, elsewhere)
				r.start()
				if elsewhere == nil {
					old := newPod("old", ofService("php", "a"))
					r.agent.Upsert(old)
					after(time.Second)
					r.expectReady("the first replica", old, true)
					listening.Store(old.UID, "0.0.0.0:9000")
				}
				next := newPod("next", ofService("php", "b"))
				r.agent.Upsert(next)
				after(composepod.ListenLimit / 3)
				r.expectReady("without a socket", next, false)
				listening.Store(next.UID, "127.0.0.1:9001")
				after(composepod.ListenLimit / 3)
				r.expectReady("with a socket on loopback", next, false)
				listening.Store(next.UID, "[::]:9000")
				after(time.Second)
				r.expectReady("with a socket", next, true)
				after(composepod.ListenLimit)
				if r.cluster.eventCount("NotListening") != 0 {
					t.Error("a replica that listens got a warning")
				}
			})
		})
	}
}

func TestReplicaThatNeverListensIsReadyWithAWarning(t *testing.T) {
	bubble(t, func(t *testing.T, r *rig) {
		new(sockets).install(r, func(context.Context) bool { return true })
		pod := newPod("next", ofService("php", "b"))
		r.start(pod)
		after(composepod.ListenLimit - time.Second)
		r.expectReady("before the limit", pod, false)
		after(2 * time.Second)
		r.expectReady("after the limit", pod, true)
		if n := r.cluster.eventCount("NotListening"); n != 1 {
			t.Errorf("%d warnings, want 1", n)
		}
	})
}

func TestPodsThatDoNotWaitForAPort(t *testing.T) {
	probed := func(p *corev1.Pod) {
		p.Spec.Containers[0].ReadinessProbe = &corev1.Probe{ProbeHandler: corev1.ProbeHandler{Exec: &corev1.ExecAction{Command: []string{"true"}}}}
	}
	silent := func(ctx context.Context) bool {
		<-ctx.Done()
		return false
	}
	for name, c := range map[string]struct {
		pod       *corev1.Pod
		elsewhere func(context.Context) bool
	}{
		"a worker":                     {newPod("next", ofService("queue", "b")), func(context.Context) bool { return false }},
		"the other node is silent":     {newPod("next", ofService("queue", "b")), silent},
		"a health check decides":       {newPod("next", ofService("php", "b"), probed), nil},
		"a one-off pod":                {newPod("next", oneOff), nil},
		"the same name in a namespace": {newPod("next", ofService("php", "b"), func(p *corev1.Pod) { p.Namespace = "other" }), nil},
	} {
		t.Run(name, func(t *testing.T) {
			bubble(t, func(_ *testing.T, r *rig) {
				var listening sockets
				listening.install(r, c.elsewhere)
				old := newPod("old", ofService("php", "a"))
				listening.Store(old.UID, "0.0.0.0:9000")
				r.start(old)
				after(time.Second)
				r.agent.Upsert(c.pod)
				after(3 * time.Second)
				r.expectReady("after its start", c.pod, true)
			})
		})
	}
}

func TestReplicaReportsWhetherItHasListened(t *testing.T) {
	bubble(t, func(t *testing.T, r *rig) {
		var open atomic.Bool
		r.configure = func(c *pods.Config) { c.Serves = func(int, bool) bool { return open.Load() } }
		pod := newPod("app", ofService("app", "a"))
		expect := func(when string, want bool) {
			t.Helper()
			after(time.Minute)
			if status := r.cluster.status(pod); status.Phase != corev1.PodRunning || composepod.MayListen(&corev1.Pod{Status: status}) != want {
				t.Fatalf("%s: the pod is %s with the conditions %v", when, status.Phase, status.Conditions)
			}
		}
		r.start(pod)
		after(time.Hour)
		expect("without a socket", false)
		open.Store(true)
		expect("with a socket", true)
		open.Store(false)
		r.stop()
		r.start(pod)
		expect("after the socket has closed and the peer has restarted", true)
	})
}
