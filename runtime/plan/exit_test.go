package plan

import (
	"fmt"
	"net/netip"
	"slices"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"shoal/internal/rules/annotations"
	"shoal/internal/rules/exits"
	"shoal/runtime/engine"
)

func TestOnExit(t *testing.T) {
	start := time.Date(2026, 6, 1, 0, 0, 0, 0, time.UTC)
	fence := func(pod *corev1.Pod, state *PodState) {
		state.Fenced = true
		state.Record = Plan(pod, *state, start).Record
		state.Fenced = false
	}
	reboot := func(_ *corev1.Pod, state *PodState) { state.Sandbox.CreatedAt = start.Add(time.Minute) }
	for name, c := range map[string]struct {
		value, onCrash        string
		code                  int
		before                func(*corev1.Pod, *PodState)
		restarts, ready, ends bool
	}{
		"an import completes":   {value: annotations.ExitCompletes, ready: true},
		"a server stops":        {value: annotations.ExitStops},
		"a crash":               {value: annotations.ExitCompletes, code: 1, restarts: true},
		"exit 0 after a fence":  {value: annotations.ExitCompletes, before: fence, restarts: true},
		"exit 0 in a reboot":    {value: annotations.ExitCompletes, before: reboot, restarts: true},
		"a final crash":         {value: annotations.ExitCompletes, onCrash: annotations.ExitStops, code: 1},
		"a kill in a reboot":    {value: annotations.ExitCompletes, onCrash: annotations.ExitStops, code: 137, before: reboot, ends: true},
		"a fence of one run":    {value: annotations.ExitCompletes, onCrash: annotations.ExitStops, before: fence},
		"a pod from a manifest": {restarts: true},
	} {
		pod := &corev1.Pod{Spec: corev1.PodSpec{
			RestartPolicy: corev1.RestartPolicyAlways, Containers: []corev1.Container{{Name: "c", Image: "a", ImagePullPolicy: corev1.PullNever}},
		}}
		pod.Annotations = map[string]string{annotations.OnExit: c.value, annotations.OnCrash: c.onCrash}
		state := PodState{
			Bound: true, Volumes: true, Sandbox: &engine.Sandbox{CreatedAt: start}, IPs: []netip.Addr{netip.MustParseAddr("10.0.0.1")},
			Images:     map[string]ImageFact{"a": {At: start.Add(time.Hour)}},
			Containers: []engine.ContainerState{{ID: "c-0", Name: "c", Image: "a", Status: engine.StatusRunning, CreatedAt: start}},
		}
		if c.before != nil {
			c.before(pod, &state)
		}
		exited := &state.Containers[0]
		exited.Status = engine.StatusExited
		exited.ExitCode = c.code
		exited.FinishedAt = start.Add(time.Second)
		d := Plan(pod, state, start.Add(time.Hour))
		restarts := slices.ContainsFunc(d.Actions, func(a Action) bool { return a.Verb == StartContainer })
		if restarts != c.restarts || IsReady(&d.Status) != c.ready || Terminal(d.Status.Phase) != c.ends ||
			(exits.Reason(&d.Status) == "") != c.restarts {
			t.Errorf("%s: restarts %t, ready %t, phase %s", name, restarts, IsReady(&d.Status), d.Status.Phase)
		}
	}
}

// Docker runs a service with `restart: on-failure:2` three times, and counts again after a reboot.
func TestMaxRestarts(t *testing.T) {
	for name, c := range map[string]struct {
		limit              string
		rebootAt, wantRuns int
		containersGo       bool
	}{
		"a limit":                      {limit: "2", wantRuns: 3},
		"a reboot in the third run":    {limit: "2", rebootAt: 3, wantRuns: 6},
		"one that leaves no container": {limit: "2", rebootAt: 2, containersGo: true, wantRuns: 5},
		"no limit":                     {limit: "0", wantRuns: 10},
	} {
		pod := &corev1.Pod{Spec: corev1.PodSpec{
			RestartPolicy: corev1.RestartPolicyAlways, Containers: []corev1.Container{{Name: "c", Image: "a", ImagePullPolicy: corev1.PullNever}},
		}}
		pod.Annotations = map[string]string{annotations.OnExit: annotations.ExitCompletes, annotations.MaxRestarts: c.limit}
		now := time.Date(2026, 6, 1, 0, 0, 0, 0, time.UTC)
		state := PodState{Bound: true, Volumes: true, Sandbox: &engine.Sandbox{CreatedAt: now}, IPs: []netip.Addr{netip.MustParseAddr("10.0.0.1")}}
		plan := func() Decision {
			now = now.Add(time.Hour)
			state.Images = map[string]ImageFact{"a": {At: now}}
			d := Plan(pod, state, now)
			state.Record, pod.Status = d.Record, d.Status
			return d
		}
		runs := 0
		for ; runs < 10; runs++ {
			actions := plan().Actions
			i := slices.IndexFunc(actions, func(a Action) bool { return a.Verb == StartContainer })
			if i < 0 {
				break
			}
			state.Containers = []engine.ContainerState{{
				ID: fmt.Sprint("c-", runs), Name: "c", Image: "a", Attempt: actions[i].Attempt, Status: engine.StatusRunning,
				CreatedAt: now, StartedAt: now,
			}}
			plan()
			crashed := &state.Containers[0]
			crashed.Status, crashed.ExitCode, crashed.FinishedAt = engine.StatusExited, 1, now
			if runs+1 == c.rebootAt {
				state.Record, state.Sandbox = Record{}, &engine.Sandbox{CreatedAt: now.Add(time.Minute)}
				if c.containersGo {
					state.Containers = nil
				}
			}
		}
		isFinal := c.limit != "0"
		if runs != c.wantRuns || exits.IsFinal(pod) != isFinal || annotations.HasExited(pod) != isFinal || isFinal && IsReady(&pod.Status) {
			t.Errorf("%s: %d runs, want %d; the status is %+v", name, runs, c.wantRuns, pod.Status)
		}
	}
}

func TestOOMKillOfOneProcess(t *testing.T) {
	pod := &corev1.Pod{Spec: corev1.PodSpec{Containers: make([]corev1.Container, 1)}}
	for value, whole := range map[string]bool{"": true, annotations.OOMKillProcess: false} {
		pod.Annotations = map[string]string{annotations.OOMKill: value}
		if got := ContainerResources(pod, &pod.Spec.Containers[0], nil).OOMGroup; got != whole {
			t.Errorf("%q: memory.oom.group is %t", value, got)
		}
	}
}

func TestNetSysctlsNeedTheAnnotation(t *testing.T) {
	for _, c := range []struct {
		name, value          string
		hostNetwork, allowed bool
	}{
		{"net.core.somaxconn", "true", false, true}, {"net.core.somaxconn", "", false, false},
		{"net.core.somaxconn", "true", true, false}, {"kernel.msgmax", "true", false, false},
	} {
		pod := &corev1.Pod{Spec: corev1.PodSpec{
			HostNetwork: c.hostNetwork, SecurityContext: &corev1.PodSecurityContext{Sysctls: []corev1.Sysctl{{Name: c.name, Value: "1"}}},
		}}
		pod.Annotations = map[string]string{annotations.NetSysctls: c.value}
		if end := Forbidden(pod); (end == nil) != c.allowed {
			t.Errorf("%+v: %+v", c, end)
		}
	}
}

func TestTerminationReasonAndTimes(t *testing.T) {
	start := time.Date(2026, 6, 1, 0, 0, 0, 0, time.UTC)
	later := start.Add(23 * time.Second)
	for name, c := range map[string]struct {
		state engine.ContainerState
		want  string
	}{
		"a lost exit code":     {engine.ContainerState{StartedAt: start, FinishedAt: later, ExitCode: 137, Message: "lost"}, lostReason},
		"a failed start":       {engine.ContainerState{StartedAt: start, FinishedAt: start, ExitCode: 128, Message: "failed"}, reasonStartError},
		"stopped before start": {engine.ContainerState{FinishedAt: later, ExitCode: 137, Message: "stopped"}, reasonStartError},
		"a short command":      {engine.ContainerState{StartedAt: later, FinishedAt: start}, "Completed"},
	} {
		p := planner{pod: &corev1.Pod{}, state: &PodState{}}
		got := p.termination(&c.state)
		if got.Reason != c.want || got.Message != c.state.Message || got.FinishedAt.Before(&got.StartedAt) {
			t.Errorf("%s: %+v", name, got)
		}
	}
}
