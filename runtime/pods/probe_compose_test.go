package pods_test

import (
	"context"
	"fmt"
	"math"
	"net"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"shoal/internal/rules/annotations"
	"shoal/internal/rules/composepod"
	"shoal/internal/rules/probing"
	"shoal/runtime/engine"
	"shoal/runtime/pods"
	"shoal/runtime/pods/podstest"
)

// checkedService is a Compose service with a health check every 10 s. It records the age at each run of the check.
type checkedService struct {
	pod            *corev1.Pod
	serves, passes atomic.Bool
	mu             sync.Mutex
	checks         []time.Duration
}

func startChecked(r *rig, command string, notes map[string]string) *checkedService {
	s := &checkedService{}
	r.configure = func(c *pods.Config) {
		c.Serves = func(pid int, _ bool) bool { return pid != 0 && s.serves.Load() }
		c.Dial = func(context.Context, string, string) (net.Conn, error) { return nil, syscall.ECONNREFUSED }
	}
	r.engine.Program = func(engine.ContainerSpec) podstest.Program {
		begun := time.Now()
		return podstest.Program{Exec: func([]string, engine.Stdio) (int, error) {
			s.mu.Lock()
			defer s.mu.Unlock()
			s.checks = append(s.checks, time.Since(begun).Round(time.Second))
			if s.passes.Load() {
				return 0, nil
			}
			return 1, nil
		}}
	}
	s.pod = newPod("db", ofService("db", "a"), func(p *corev1.Pod) {
		check := corev1.ProbeHandler{Exec: &corev1.ExecAction{Command: []string{command}}}
		p.Annotations = notes
		p.Spec.Containers[0].StartupProbe = &corev1.Probe{ProbeHandler: check, PeriodSeconds: 1, FailureThreshold: math.MaxInt32}
		p.Spec.Containers[0].ReadinessProbe = &corev1.Probe{ProbeHandler: check, PeriodSeconds: 10}
	})
	r.start(s.pod)
	return s
}

func (s *checkedService) expectChecks(t *testing.T, want string) {
	t.Helper()
	s.mu.Lock()
	defer s.mu.Unlock()
	if got := fmt.Sprint(s.checks); got != want {
		t.Errorf("the check ran at %s, want %s", got, want)
	}
}

func TestHealthCheckRunsNoEarlierThanInDocker(t *testing.T) {
	for startPeriod, want := range map[string]string{"": "[10s 20s]", probing.FormatStartPeriod(8, 5): "[5s 10s 20s]"} {
		bubble(t, func(t *testing.T, r *rig) {
			s := startChecked(r, "check", map[string]string{composepod.StartPeriodAnnotation: startPeriod})
			after(21 * time.Second)
			s.passes.Store(true)
			after(8 * time.Second)
			s.expectChecks(t, want)
			r.expectReady("before the next check", s.pod, false)
			after(2 * time.Second)
			r.expectReady("after the next check", s.pod, true)
		})
	}
}

func TestServiceThatListensIsCheckedAtOnce(t *testing.T) {
	bubble(t, func(t *testing.T, r *rig) {
		s := startChecked(r, "check", nil)
		after(2 * time.Second)
		s.serves.Store(true)
		after(120 * time.Millisecond)
		s.passes.Store(true)
		after(300 * time.Millisecond)
		r.expectReady("after it has begun to listen", s.pod, true)
	})
}

func TestTemporaryServerPassesNoHealthCheck(t *testing.T) {
	bubble(t, func(t *testing.T, r *rig) {
		s := startChecked(r, "pg_isready", nil)
		s.passes.Store(true)
		after(45 * time.Second)
		s.expectChecks(t, "[]")
		s.serves.Store(true)
		after(1100 * time.Millisecond)
		r.expectReady("with the real server", s.pod, true)
	})
}

func TestClosedPortOfAURLIsReportedBeforeTheFirstCheck(t *testing.T) {
	bubble(t, func(t *testing.T, r *rig) {
		s := startChecked(r, "check", map[string]string{annotations.ReadyPort: "8080"})
		after(3 * time.Second)
		s.expectChecks(t, "[]")
		if r.cluster.eventCount("connection refused") == 0 {
			t.Error("no event names the closed port")
		}
	})
}
