package plan

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"pgregory.net/rapid"

	"shoal/runtime/engine"
)

// model simulates a node. The property test decides when and how Plan's actions finish: in any order, and with failures, container exits and agent
// restarts in between.
type model struct {
	t        *rapid.T
	pod      *corev1.Pod
	state    PodState
	now      time.Time
	inFlight map[Key]Action
	starts   map[string][]time.Time
	done     bool
	runsOnce map[string]bool // init containers that run to completion
}

func newModel(t *rapid.T) *model {
	m := &model{t: t, now: time.Date(2026, 6, 1, 0, 0, 0, 0, time.UTC), inFlight: map[Key]Action{}, starts: map[string][]time.Time{},
		runsOnce: map[string]bool{}}
	pod := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: "p", Namespace: "default", UID: types.UID("u"), Generation: 1}}
	pod.Spec.RestartPolicy = rapid.SampledFrom([]corev1.RestartPolicy{corev1.RestartPolicyAlways, corev1.RestartPolicyOnFailure,
		corev1.RestartPolicyNever}).Draw(t, "policy")
	always := corev1.ContainerRestartPolicyAlways
	for i := range rapid.IntRange(0, 3).Draw(t, "init") {
		c := corev1.Container{Name: fmt.Sprintf("init%d", i), Image: "a"}
		if rapid.Bool().Draw(t, "sidecar") {
			c.RestartPolicy = &always
		} else {
			m.runsOnce[c.Name] = true
		}
		pod.Spec.InitContainers = append(pod.Spec.InitContainers, c)
	}
	for i := range rapid.IntRange(1, 3).Draw(t, "containers") {
		c := corev1.Container{Name: fmt.Sprintf("c%d", i), Image: rapid.SampledFrom([]string{"a", "b"}).Draw(t, "image")}
		c.ImagePullPolicy = rapid.SampledFrom([]corev1.PullPolicy{corev1.PullAlways, corev1.PullIfNotPresent, ""}).Draw(t, "pull")
		if rapid.Bool().Draw(t, "probed") {
			c.ReadinessProbe, c.LivenessProbe, c.StartupProbe = &corev1.Probe{}, &corev1.Probe{}, &corev1.Probe{}
		}
		if rapid.Bool().Draw(t, "hooked") {
			c.Lifecycle = &corev1.Lifecycle{PostStart: &corev1.LifecycleHandler{}, PreStop: &corev1.LifecycleHandler{}}
		}
		if rapid.IntRange(0, 3).Draw(t, "restart all") == 0 {
			on := &corev1.ContainerRestartRuleOnExitCodes{Operator: corev1.ContainerRestartRuleOnExitCodesOpIn, Values: []int32{1}}
			c.RestartPolicyRules = []corev1.ContainerRestartRule{{Action: corev1.ContainerRestartRuleActionRestartAllContainers, ExitCodes: on}}
		}
		pod.Spec.Containers = append(pod.Spec.Containers, c)
	}
	m.pod = pod
	m.state = PodState{Bound: true, HostIPs: []netip.Addr{netip.MustParseAddr("192.0.2.1")}}
	m.clearVolatile()
	return m
}

// clearVolatile drops the state that a restart of the agent loses.
func (m *model) clearVolatile() {
	m.state.Images, m.state.Messages, m.state.InFlight = map[string]ImageFact{}, map[string]string{}, map[Key]bool{}
	m.state.Failures, m.state.Volumes = map[Key]Failure{}, false
	m.inFlight = map[Key]Action{}
	m.state.PreStopped = map[string]bool{}
	probes, hooked := map[string]ProbeResults{}, map[string]bool{}
	for _, c := range m.state.Containers {
		hooked[c.ID] = true
		probes[c.ID] = m.state.Probes[c.ID]
	}
	m.state.Probes, m.state.Hooked = probes, hooked
}

// plan calls Plan, checks the invariants, and puts the actions in flight.
func (m *model) plan() Decision {
	before := m.state.Record.Status
	d := Plan(m.pod, m.state, m.now)
	seen := map[Key]bool{}
	for _, a := range d.Actions {
		if a.Verb == Teardown && len(d.Actions) > 1 {
			m.t.Fatalf("a teardown together with %+v", d.Actions)
		}
		if seen[a.Key] || m.state.InFlight[a.Key] {
			m.t.Fatalf("%v twice", a.Key)
		}
		seen[a.Key] = true
		m.checkAction(a)
		m.state.InFlight[a.Key] = true
		m.inFlight[a.Key] = a
	}
	m.checkStatus(before, d.Status)
	if !m.state.FrozenSince.IsZero() && (len(d.Probes) > 0 || IsReady(&d.Status)) {
		m.t.Fatalf("a frozen pod is probed or ready: %+v", d)
	}
	for _, key := range d.Cancel {
		delete(m.inFlight, key)
		delete(m.state.InFlight, key)
	}
	m.state.Record = d.Record
	m.done = m.done || d.Done
	return d
}

func (m *model) checkAction(a Action) {
	cur := Latest(m.state.Containers)[a.Container]
	switch a.Verb {
	case StartContainer:
		if m.pod.DeletionTimestamp != nil || m.state.Removed || Terminal(m.state.Record.Status.Phase) || m.state.Fenced || m.state.Held {
			m.t.Fatalf("%s is started in a pod that is terminating, fenced or held", a.Container)
		}
		if m.state.Sandbox == nil || len(m.state.IPs) == 0 || !m.state.Volumes {
			m.t.Fatalf("%s is started before the pod is prepared", a.Container)
		}
		for _, c := range m.state.Containers {
			if c.Name == a.Container && c.Status == engine.StatusRunning {
				m.t.Fatalf("%s is started while it runs", a.Container)
			}
		}
		if cur != nil && cur.Status == engine.StatusExited && a.Attempt != cur.Attempt+1 {
			m.t.Fatalf("attempt %d after %d", a.Attempt, cur.Attempt)
		}
		m.checkOrder(a.Container)
	case Teardown, DeletePod:
		for key := range m.inFlight {
			if key.Verb != PullImage && key.Verb != InspectImage && key.Verb != RunPostStart && key != a.Key {
				m.t.Fatalf("%s while %s is in flight", a.Verb, key.Verb)
			}
		}
		for _, c := range m.state.Containers {
			if c.Status == engine.StatusRunning {
				m.t.Fatalf("%s while %s runs", a.Verb, c.Name)
			}
		}
		if a.Verb == DeletePod && (!m.state.TornDown || m.pod.DeletionTimestamp == nil) {
			m.t.Fatalf("deleted before the teardown, or without a deletion request")
		}
	case ThawPod:
		if m.state.Fenced || m.state.Held || m.state.Removed || m.pod.DeletionTimestamp != nil {
			m.t.Fatalf("a pod is thawed that is fenced, held or deleted")
		}
	case StopContainer, KillContainer, RunPostStart:
		if !slices.ContainsFunc(m.state.Containers, func(c engine.ContainerState) bool { return c.ID == a.ID && c.Status == engine.StatusRunning }) {
			m.t.Fatalf("%s of %s, which does not run", a.Verb, a.Container)
		}
	}
}

// checkOrder checks that before a container's first start, every earlier init container has completed, or has started if it is a sidecar.
func (m *model) checkOrder(name string) {
	byName := Latest(m.state.Containers)
	for _, c := range m.pod.Spec.Containers {
		if cur := byName[c.Name]; cur != nil && cur.Status != engine.StatusCreated {
			return // already initialized
		}
	}
	for i := range m.pod.Spec.InitContainers {
		c := &m.pod.Spec.InitContainers[i]
		if c.Name == name {
			return
		}
		cur := byName[c.Name]
		if Restartable(c) && !m.state.started(c, cur) || !Restartable(c) && (cur == nil || cur.Status != engine.StatusExited || cur.ExitCode != 0) {
			m.t.Fatalf("%s starts before %s is done", name, c.Name)
		}
	}
}

func (m *model) checkStatus(before, s corev1.PodStatus) {
	if Terminal(before.Phase) && s.Phase != before.Phase {
		m.t.Fatalf("phase %s after %s", s.Phase, before.Phase)
	}
	if len(s.ContainerStatuses) != len(m.pod.Spec.Containers) || len(s.InitContainerStatuses) != len(m.pod.Spec.InitContainers) ||
		len(s.Conditions) < 5 {
		m.t.Fatalf("status is incomplete: %+v", s)
	}
	old := map[string]int32{}
	for _, c := range slices.Concat(before.InitContainerStatuses, before.ContainerStatuses) {
		old[c.Name] = c.RestartCount
	}
	ready := true
	for _, c := range slices.Concat(s.InitContainerStatuses, s.ContainerStatuses) {
		states := 0
		for _, set := range []bool{c.State.Waiting != nil, c.State.Running != nil, c.State.Terminated != nil} {
			if set {
				states++
			}
		}
		if states != 1 || c.State.Waiting != nil && c.State.Waiting.Reason == "" || c.RestartCount < old[c.Name] || c.Started == nil {
			m.t.Fatalf("status of %s: %+v (restarts before: %d)", c.Name, c, old[c.Name])
		}
		if c.Ready && c.State.Running == nil && !m.runsOnce[c.Name] {
			m.t.Fatalf("%s is ready and does not run", c.Name)
		}
		ready = ready && c.Ready
	}
	if IsReady(&s) != ready && s.Phase == corev1.PodRunning {
		m.t.Fatalf("Ready %v with containers %+v", IsReady(&s), s.ContainerStatuses)
	}
}

// finish completes an in-flight action with success or failure.
func (m *model) finish(a Action, ok bool) {
	delete(m.inFlight, a.Key)
	delete(m.state.InFlight, a.Key)
	if !ok {
		f := m.state.Failures[a.Key]
		m.state.Failures[a.Key] = Failure{Reason: ReasonCreateError, Message: "no", At: m.now, Count: f.Count + 1}
		return
	}
	delete(m.state.Failures, a.Key)
	switch a.Verb {
	case CreateSandbox:
		m.state.Sandbox = &engine.Sandbox{PodUID: "u", CreatedAt: m.now}
	case AttachNetwork:
		m.state.IPs = []netip.Addr{netip.MustParseAddr("10.0.0.1")}
	case PrepareVolumes:
		m.state.Volumes = true
	case InspectImage, PullImage:
		m.state.Images[a.Subject] = ImageFact{Image: engine.Image{ID: a.Subject}, At: m.now, Pulled: a.Verb == PullImage}
	case StartContainer:
		m.starts[a.Container] = append(m.starts[a.Container], m.now)
		m.state.Record.Applied = m.state.Record.Applied.With(a.Container, a.Allocation)
		m.state.Containers = UpsertContainer(m.state.Containers, engine.ContainerState{
			ID: fmt.Sprintf("%s-%d", a.Container, a.Attempt), Name: a.Container, Attempt: a.Attempt, Image: FindContainer(m.pod, a.Container).Image,
			Status: engine.StatusRunning, CreatedAt: m.now, StartedAt: m.now,
		})
	case RunPostStart:
		m.state.Hooked[a.ID] = true
	case RunPreStop:
		m.state.PreStopped[a.ID] = true
	case ResizePod:
		m.state.Record.Resized(a)
	case StopContainer, KillContainer:
		m.exit(a.ID, 0)
	case FreezePod:
		m.state.FrozenSince = m.now
	case ThawPod:
		m.state.FrozenSince = time.Time{}
	case KillPod:
		for _, id := range m.running() {
			m.exit(id, 137)
		}
		m.state.FrozenSince = time.Time{}
	case RemoveContainer:
		DropContainer(&m.state, a.ID)
	case Teardown:
		m.state.TornDown, m.state.Sandbox, m.state.IPs, m.state.Containers = true, nil, nil, nil
	case DeletePod:
		m.state.Deleted = true
	}
}

func (m *model) exit(id string, code int) {
	m.state.Containers = slices.Clone(m.state.Containers)
	for i := range m.state.Containers {
		if c := &m.state.Containers[i]; c.ID == id && c.Status == engine.StatusRunning {
			c.Status, c.ExitCode, c.FinishedAt = engine.StatusExited, code, m.now
		}
	}
}

// chaos applies one random event.
func (m *model) chaos() {
	t := m.t
	switch rapid.IntRange(0, 10).Draw(t, "what") {
	case 10:
		m.pod = m.pod.DeepCopy()
		m.pod.Generation++
		c := &m.pod.Spec.Containers[0]
		c.Resources.Limits = corev1.ResourceList{corev1.ResourceCPU: *resource.NewMilliQuantity(int64(rapid.IntRange(1, 3).Draw(t, "cpu")),
			resource.DecimalSI)}
		c.ResizePolicy = nil
		if rapid.Bool().Draw(t, "restarts") {
			c.ResizePolicy = []corev1.ContainerResizePolicy{{ResourceName: corev1.ResourceCPU, RestartPolicy: corev1.RestartContainer}}
		}
		m.state.ResizeVerdict = ResizeVerdict{}
		if rapid.Bool().Draw(t, "refused") {
			m.state.ResizeVerdict = ResizeVerdict{Reason: corev1.PodReasonDeferred}
		}
	case 0, 1, 2, 3:
		if keys := sortedKeys(m.inFlight); len(keys) > 0 {
			m.finish(m.inFlight[rapid.SampledFrom(keys).Draw(t, "action")], rapid.IntRange(0, 4).Draw(t, "success") > 0)
		}
	case 4, 5:
		m.now = m.now.Add(time.Duration(rapid.IntRange(1, 20_000).Draw(t, "ms")) * time.Millisecond)
	case 6:
		if running := m.running(); len(running) > 0 {
			m.exit(rapid.SampledFrom(running).Draw(t, "exits"), rapid.SampledFrom([]int{0, 0, 1, 137}).Draw(t, "code"))
		}
	case 7:
		if running := m.running(); len(running) > 0 {
			id := rapid.SampledFrom(running).Draw(t, "probed")
			result := rapid.SampledFrom([]ProbeResult{ProbeSuccess, ProbeSuccess, ProbeFailure})
			m.state.Probes[id] = ProbeResults{Startup: result.Draw(t, "startup"), Liveness: result.Draw(t, "liveness"),
				Readiness: result.Draw(t, "readiness")}
		}
	case 8:
		if rapid.IntRange(0, 3).Draw(t, "restart") == 0 {
			m.clearVolatile()
		}
	case 9:
		if rapid.IntRange(0, 9).Draw(t, "fence") == 0 {
			m.state.Fenced = !m.state.Fenced
			m.state.Freezable = rapid.Bool().Draw(t, "freezable")
		}
		if rapid.IntRange(0, 9).Draw(t, "hold") == 0 {
			m.state.Held = !m.state.Held
		}
	}
}

func (m *model) running() []string {
	var out []string
	for _, c := range m.state.Containers {
		if c.Status == engine.StatusRunning {
			out = append(out, c.ID)
		}
	}
	return out
}

func sortedKeys(m map[Key]Action) []Key {
	return slices.SortedFunc(maps.Keys(m), func(a, b Key) int {
		if a.Verb != b.Verb {
			return map[bool]int{true: -1, false: 1}[a.Verb < b.Verb]
		}
		return map[bool]int{true: -1, false: 1}[a.Subject < b.Subject]
	})
}

// settle lets every action succeed until none is left, and fails the test if the plan does not converge.
func (m *model) settle() Decision {
	m.state.Fenced, m.state.Held, m.state.ResizeVerdict = false, false, ResizeVerdict{}
	for range 400 {
		for _, c := range m.state.Containers {
			if c.Status == engine.StatusRunning {
				m.state.Probes[c.ID] = ProbeResults{Startup: ProbeSuccess, Liveness: ProbeSuccess, Readiness: ProbeSuccess}
				if m.runsOnce[c.Name] {
					m.exit(c.ID, 0)
				}
			}
		}
		d := m.plan()
		keys := sortedKeys(m.inFlight)
		if len(keys) == 0 && d.Wake.IsZero() {
			return d
		}
		for _, key := range keys {
			if a, still := m.inFlight[key]; still {
				m.finish(a, true)
			}
		}
		if len(keys) == 0 && d.Wake.After(m.now) {
			m.now = d.Wake
		}
	}
	d := Plan(m.pod, m.state, m.now)
	m.t.Fatalf("no convergence after 400 rounds at %s: in flight %v, then %+v wake %s, failures %v, waiting %+v", m.now,
		sortedKeys(m.inFlight), d.Actions, d.Wake, m.state.Failures, d.Status.ContainerStatuses)
	return Decision{}
}

// The invariants hold under any sequence of events. Once the events stop, the pod reaches its desired state.
func TestPlanConverges(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		m := newModel(t)
		for range rapid.IntRange(0, 120).Draw(t, "steps") {
			m.chaos()
			m.plan()
		}
		end := rapid.SampledFrom([]string{"stay", "delete", "remove"}).Draw(t, "end")
		switch end {
		case "delete":
			m.pod = m.pod.DeepCopy()
			m.pod.DeletionTimestamp, m.pod.DeletionGracePeriodSeconds = &metav1.Time{Time: m.now}, new(int64)
		case "remove":
			m.state.Removed = true
		}
		d := m.settle()
		switch {
		case end != "stay":
			if !m.done || len(m.state.Containers) > 0 || m.state.Sandbox != nil || m.state.Deleted != (end == "delete") {
				t.Fatalf("%s: done %v, state %+v", end, m.done, m.state)
			}
		case Terminal(d.Status.Phase):
			if m.pod.Spec.RestartPolicy == corev1.RestartPolicyAlways || !m.state.TornDown {
				t.Fatalf("phase %s with policy %s, torn down %v", d.Status.Phase, m.pod.Spec.RestartPolicy, m.state.TornDown)
			}
		case m.pod.Spec.RestartPolicy == corev1.RestartPolicyAlways && !IsReady(&d.Status):
			t.Fatalf("not ready in the end: %+v", d.Status)
		}
		if again := Plan(m.pod, m.state, m.now); len(again.Actions) > 0 {
			t.Fatalf("not stable: %+v", again.Actions)
		}
	})
}

// A container that always fails is started at most twice in any ten seconds, and the gaps grow to five minutes.
func TestNoRestartStorms(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		m := newModel(t)
		m.pod.Spec.RestartPolicy = corev1.RestartPolicyAlways
		for i := range m.pod.Spec.Containers {
			m.pod.Spec.Containers[i].Lifecycle, m.pod.Spec.Containers[i].RestartPolicyRules = nil, nil
		}
		life := time.Duration(rapid.IntRange(0, 5000).Draw(t, "life")) * time.Millisecond
		for range rapid.IntRange(20, 300).Draw(t, "steps") {
			d := m.plan()
			for _, key := range sortedKeys(m.inFlight) {
				m.finish(m.inFlight[key], true)
			}
			for _, c := range m.state.Containers {
				if c.Status == engine.StatusRunning && !m.now.Before(c.StartedAt.Add(life)) {
					m.exit(c.ID, 1)
				}
			}
			if rapid.IntRange(0, 20).Draw(t, "restart") == 0 {
				m.clearVolatile()
			}
			m.now = m.now.Add(time.Duration(rapid.IntRange(1, 5000).Draw(t, "ms")) * time.Millisecond)
			if !d.Wake.IsZero() && d.Wake.After(m.now) && rapid.Bool().Draw(t, "jump") {
				m.now = d.Wake
			}
		}
		for name, at := range m.starts {
			for i := 2; i < len(at); i++ {
				least := min(backoffFirst<<min(i-2, 5), backoffMax)
				if gap := at[i].Sub(at[i-1]); gap < least {
					t.Fatalf("%s: start %d came %s after the one before, not %s", name, i, gap, least)
				}
			}
		}
	})
}
