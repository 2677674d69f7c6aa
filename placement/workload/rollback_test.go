package workload

import (
	"fmt"
	"maps"
	"math"
	"reflect"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	apiequality "k8s.io/apimachinery/pkg/api/equality"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"
	"pgregory.net/rapid"

	rules "shoal/internal/rules/rollout"
	"shoal/placement"
	"shoal/placement/internal/world"
)

// guarded is a Deployment with shoal.io/on-failure, on a node that runs each pod as the name of its image says:
//
//	crash…    ready for 2 s, then exits; it is restarted at once, and then after 10 s
//	missing…  cannot be pulled
//	unready…  runs and never becomes ready
//
// Pods of any other image become ready, unless broken says otherwise.
type guarded struct {
	cluster
	broken  func(*corev1.Pod) string // returns the behaviour to use in place of the image's, or ""
	lowest  int32                    // the fewest ready pods that any plan has left
	started map[string]time.Time
	recheck time.Time
}

func newGuarded(t interface {
	Helper()
	Fatalf(string, ...any)
}, size int32, edit func(*appsv1.Deployment)) *guarded {
	d := makeDeployment(size, "v1", intstr.FromInt32(1), intstr.FromInt32(0))
	d.Annotations = map[string]string{rules.OnFailure: rules.Rollback}
	if edit != nil {
		edit(d)
	}
	g := &guarded{cluster: cluster{world.New(), t}, started: map[string]time.Time{}}
	g.Put(&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n0"}})
	g.Put(d)
	g.run(time.Minute)
	g.lowest, g.Events = math.MaxInt32, nil
	return g
}

func (g *guarded) deploy(image string) {
	g.edit(func(d *appsv1.Deployment) { d.Spec.Template.Spec.Containers[0].Image = image })
}

func (g *guarded) scale(size int32) { g.edit(func(d *appsv1.Deployment) { d.Spec.Replicas = &size }) }

// run lets time pass. As a leader does, it plans only after a change or when the last plan asked for it. Then the node acts.
func (g *guarded) run(span time.Duration) {
	g.t.Helper()
	for end := g.Now.Add(span); g.Now.Before(end); g.Now = g.Now.Add(time.Second) {
		for plans := 0; len(g.View.TakeDirty()) > 0 || !g.recheck.IsZero() && !g.Now.Before(g.recheck); plans++ {
			plan := PlanDeployment(g.View, g.deployment(), g.Now)
			g.recheck = plan.Recheck
			if len(plan.Changes)+len(plan.Events) == 0 {
				break
			}
			if err := g.Apply(plan); err != nil {
				g.t.Fatalf("apply: %v", err)
			}
			g.lowest = min(g.lowest, g.deployment().Status.ReadyReplicas)
			if plans > 10 {
				g.t.Fatalf("plans do not converge: %+v", g.deployment().Status)
			}
		}
		g.EndTerminating(nil)
		for _, pod := range g.Pods("default") {
			next := pod.DeepCopy()
			g.act(next)
			if !reflect.DeepEqual(&pod.Status, &next.Status) {
				g.EditPod(pod, func(p *corev1.Pod) { *p = *next })
			}
		}
	}
}

func (g *guarded) act(pod *corev1.Pod) {
	if pod.Spec.NodeName == "" {
		pod.Spec.NodeName, g.started[pod.Name] = "n0", g.Now
	}
	behaviour := pod.Spec.Containers[0].Image
	if g.broken != nil && g.broken(pod) != "" {
		behaviour = g.broken(pod)
	}
	status := corev1.ContainerStatus{Name: "c", Ready: true, State: corev1.ContainerState{Running: &corev1.ContainerStateRunning{}}}
	pod.Status.Phase = corev1.PodRunning
	switch age := g.Now.Sub(g.started[pod.Name]) / time.Second; {
	case strings.HasPrefix(behaviour, "missing"):
		status.Ready, status.State = false, corev1.ContainerState{Waiting: &corev1.ContainerStateWaiting{Reason: "ImagePullBackOff"}}
	case strings.HasPrefix(behaviour, "unready"):
		status.Ready = false
	case strings.HasPrefix(behaviour, "crash"):
		for attempt, start := range []time.Duration{0, 3, 15} {
			if age >= start {
				status.RestartCount, status.Ready = int32(attempt), age < start+2
			}
		}
		if !status.Ready {
			status.State = corev1.ContainerState{Terminated: &corev1.ContainerStateTerminated{ExitCode: 1}}
		}
	}
	pod.Status.ContainerStatuses = []corev1.ContainerStatus{status}
	world.SetReady(pod, status.Ready, g.Now)
}

// expect checks the pods by image, and the outcome: Progressing, Good, Failed or RolledBack.
func (g *guarded) expect(pods, outcome string) {
	g.t.Helper()
	images := map[string]int{}
	for _, pod := range g.Pods("default") {
		images[pod.Spec.Containers[0].Image]++
	}
	got := rules.Of(g.deployment())
	if got.RolledBack {
		got.State = "RolledBack"
	}
	if fmt.Sprint(images) != "map["+pods+"]" || string(got.State) != outcome {
		g.t.Fatalf("pods %v and %+v, want %s and %s", images, got, pods, outcome)
	}
}

func (g *guarded) events(reason string) (messages []string) {
	for _, event := range g.Events {
		if message, ok := strings.CutPrefix(event, reason+": "); ok {
			messages = append(messages, message)
		}
	}
	return messages
}

func (g *guarded) expectCause(cause string) {
	g.t.Helper()
	if events := g.events("RolloutFailed"); len(events) == 0 || !strings.Contains(events[len(events)-1], cause) ||
		!strings.Contains(rules.Of(g.deployment()).Message, cause) {
		g.t.Fatalf("no %q in the events %q or in %+v", cause, events, rules.Of(g.deployment()))
	}
}

// Swarm replaced the healthy old tasks during a rollback: https://github.com/moby/moby/issues/34111
func TestRollbackOfACrashKeepsOldPodsAndSpec(t *testing.T) {
	g := newGuarded(t, 3, nil)
	before := g.Pods("default")
	g.deploy("crash")
	spec := g.deployment().Spec.DeepCopy()
	g.run(17 * time.Second)
	g.expect("crash:1 v1:3", "Progressing")
	g.run(2 * time.Second)
	g.expect("v1:3", "RolledBack")
	g.expectCause("exited 3 times, last with code 1")
	g.run(time.Second) // the failed pod has terminated
	writes := g.Writes
	g.run(15 * time.Minute)
	if g.Writes != writes || len(g.events("RolloutFailed")) != 1 || len(g.events("RolledBack")) != 1 {
		t.Errorf("%d writes after the rollback; events %q", g.Writes-writes, g.Events)
	}
	if !apiequality.Semantic.DeepEqual(before, g.Pods("default")) || !apiequality.Semantic.DeepEqual(*spec, g.deployment().Spec) {
		t.Error("the old pods or the spec have changed")
	}
	if got := g.condition(appsv1.DeploymentAvailable); got != "True MinimumReplicasAvailable" {
		t.Errorf("Available is %s", got)
	}
}

func TestRollbackAfterAStartError(t *testing.T) {
	g := newGuarded(t, 2, func(d *appsv1.Deployment) { d.Spec.ProgressDeadlineSeconds = new(int32(math.MaxInt32)) })
	g.deploy("missing")
	g.run(2 * time.Second)
	if at := PlanDeployment(g.View, g.deployment(), g.Now).Recheck; !at.Equal(g.Now.Add(rules.StartErrorGrace - time.Second)) {
		t.Errorf("the next plan is due in %s", at.Sub(g.Now))
	}
	g.run(28 * time.Second)
	g.expect("missing:1 v1:2", "Progressing")
	g.run(2 * time.Second)
	g.expect("v1:2", "RolledBack")
	g.expectCause("ImagePullBackOff")

	// A registry that recovers in time fails nothing.
	g.broken = func(p *corev1.Pod) string { return map[string]string{"v2": "missing"}[p.Spec.Containers[0].Image] }
	g.deploy("v2")
	g.run(25 * time.Second)
	g.broken = nil
	g.run(time.Minute)
	g.expect("v2:2", "Good")
}

// Swarm did not roll back a task that never became healthy: https://github.com/moby/moby/issues/35498
func TestRollbackAtTheDeadline(t *testing.T) {
	g := newGuarded(t, 2, nil)
	g.deploy("unready")
	g.run(590 * time.Second)
	g.expect("unready:1 v1:2", "Progressing")
	g.run(20 * time.Second)
	g.expect("v1:2", "RolledBack")
	g.expectCause("runs but is not ready")
}

func TestRollbackIgnoresPodsOfLostNodes(t *testing.T) {
	g := newGuarded(t, 1, nil)
	g.deploy("missing")
	g.run(5 * time.Second)
	g.Put(&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n0"}, Status: corev1.NodeStatus{
		Conditions: []corev1.NodeCondition{{Type: corev1.NodeReady, Status: corev1.ConditionUnknown}},
	}})
	g.run(5 * time.Minute)
	g.expect("missing:1 v1:1", "Progressing")
}

// Nomad stopped the healthy tasks of a failed version before their replacements ran: https://github.com/hashicorp/nomad/issues/3836
func TestRollbackReplacesServingPodsGradually(t *testing.T) {
	g := newGuarded(t, 4, nil)
	late := g.Now.Add(12 * time.Second) // a pod is replaced every 5 s, so this breaks the last one
	g.broken = func(p *corev1.Pod) string {
		if p.Spec.Containers[0].Image == "v2" && p.CreationTimestamp.After(late) {
			return "missing"
		}
		return ""
	}
	g.deploy("v2")
	g.run(40 * time.Second)
	g.expect("v1:1 v2:4", "Progressing")
	g.run(time.Minute)
	g.expect("v1:4", "RolledBack")
	if g.lowest < 4 {
		t.Errorf("only %d pods were ready at one time", g.lowest)
	}
}

// Argo Rollouts scaled an aborted ReplicaSet up with its Rollout: https://github.com/argoproj/argo-rollouts/issues/4973
func TestRollbackScalesOnlyTheGoodSet(t *testing.T) {
	for _, paused := range []bool{false, true} {
		g := newGuarded(t, 2, nil)
		g.deploy("crash")
		g.run(time.Minute)
		if paused {
			g.edit(func(d *appsv1.Deployment) { d.Spec.Paused, d.Spec.RevisionHistoryLimit = true, new(int32(0)) })
			g.deploy("v3")
		}
		for _, size := range []int32{7, 1, 0, 3} {
			g.scale(size)
			g.run(time.Second)
			g.expect(strings.TrimSuffix(fmt.Sprint("v1:", size), "v1:0"), "RolledBack")
			g.run(10 * time.Second)
		}
	}
}

// Nomad reverted a version that had long succeeded, after scaling: https://github.com/hashicorp/nomad/pull/27832
func TestRollbackNeverLeavesAGoodRevision(t *testing.T) {
	g := newGuarded(t, 2, nil)
	g.deploy("v2")
	g.run(time.Minute)
	g.broken = func(*corev1.Pod) string { return "crash" } // the database is down
	g.scale(4)
	g.run(20 * time.Minute)
	g.expect("v2:4", "Progressing")
}

// Nomad reverted again and again when the stable version no longer started: https://github.com/hashicorp/nomad/pull/3496
func TestRollbackHappensOnce(t *testing.T) {
	g := newGuarded(t, 2, func(d *appsv1.Deployment) {
		d.Spec.Strategy = appsv1.DeploymentStrategy{Type: appsv1.RecreateDeploymentStrategyType}
	})
	g.broken = func(*corev1.Pod) string { return "crash" }
	g.deploy("v2")
	g.run(30 * time.Minute)
	g.expect("v1:2", "RolledBack")
	if len(g.events("RolloutFailed")) != 1 {
		t.Errorf("events: %q", g.Events)
	}
	g.broken = nil
	g.deploy("v3")
	g.plan()
	g.expect("v1:2", "Progressing") // the old pods terminate, and the failure is not held against v3
	g.run(time.Minute)
	g.expect("v3:2", "Good")
}

// Nomad chose a wrong version once the numbers had grown: https://github.com/hashicorp/nomad/issues/3357
func TestRollbackGoesToTheLastGoodRevision(t *testing.T) {
	g := newGuarded(t, 1, func(d *appsv1.Deployment) { d.Spec.RevisionHistoryLimit = new(int32(0)) })
	for i := 2; i <= 11; i++ {
		g.deploy(fmt.Sprint("v", i))
		g.run(10 * time.Second)
	}
	g.deploy("unready") // superseded before any verdict
	g.run(10 * time.Second)
	for _, image := range []string{"crash-1", "crash-2"} {
		g.deploy(image)
		g.run(time.Minute)
		g.expect("v11:1", "RolledBack")
	}

	// At zero replicas any rollout completes. That proves nothing, and must not cost the good set its place in the history.
	for _, image := range []string{"crash-3", "unready-2"} {
		g.scale(0)
		g.deploy(image)
		g.run(time.Minute)
		g.expect("", "Good")
		g.scale(2)
		g.run(11 * time.Minute)
		g.expect("v11:2", "RolledBack")
	}
}

// Swarm had nothing to roll back to after a service's creation: https://github.com/moby/moby/issues/33427
func TestRollbackWithoutAGoodRevisionReports(t *testing.T) {
	g := newGuarded(t, 2, func(d *appsv1.Deployment) { d.Spec.Template.Spec.Containers[0].Image = "crash" })
	g.expect("crash:2", "Failed")
	g.deploy("missing")
	g.run(time.Minute)
	g.expect("crash:2 missing:1", "Failed")
	if events := g.events("RolloutFailed"); len(events) != 1 || !strings.Contains(events[0], "no good revision") {
		t.Errorf("events: %q", events)
	}
	g.broken = func(p *corev1.Pod) string { return map[string]string{"missing": "pushed"}[p.Spec.Containers[0].Image] }
	g.run(time.Minute)
	g.expect("missing:2", "Good")
}

func TestRollbackPolicyChanges(t *testing.T) {
	g := newGuarded(t, 2, func(d *appsv1.Deployment) { d.Annotations = nil })
	policy := func(value string) { g.edit(func(d *appsv1.Deployment) { d.Annotations[rules.OnFailure] = value }) }
	policy(rules.Report) // in the same write as the template
	g.deploy("crash")
	g.run(time.Minute)
	g.expect("crash:1 v1:2", "Failed")
	policy(rules.Rollback)
	g.run(time.Second)
	g.expect("v1:2", "RolledBack")

	// A wrong value is no policy: the rollout resumes, and v1 is no longer known as good.
	policy("rolback")
	g.deploy("v2")
	g.run(time.Minute)
	g.expect("v2:2", "Good")
	if len(g.events("InvalidAnnotation")) == 0 {
		t.Error("no event names the wrong value")
	}
	policy(rules.Rollback)
	g.deploy("missing")
	g.run(time.Minute)
	g.expect("v2:2", "RolledBack")
}

func TestRollbackThenUndoAndRetry(t *testing.T) {
	g := newGuarded(t, 2, nil)
	before := g.Pods("default")
	g.deploy("crash")
	g.run(time.Minute)
	good := g.View.ReplicaSets.Of(g.deployment().UID)
	g.edit(func(d *appsv1.Deployment) { // kubectl rollout undo also copies the set's annotations
		for _, rs := range good {
			if rs.Spec.Template.Spec.Containers[0].Image == "v1" {
				maps.Copy(d.Annotations, rs.Annotations)
			}
		}
	})
	g.deploy("v1")
	g.run(time.Second)
	g.expect("v1:2", "Good")
	if !apiequality.Semantic.DeepEqual(before, g.Pods("default")) {
		t.Error("the undo has replaced pods")
	}
	g.deploy("crash")
	g.run(5 * time.Second)
	g.expect("crash:1 v1:2", "Progressing")
	g.run(time.Minute)
	g.expect("v1:2", "RolledBack")
}

// A fix that is deployed shortly before the deadline of a stuck rollout gets a deadline of its own.
func TestFixDoesNotInheritTheDeadline(t *testing.T) {
	for _, recreate := range []bool{false, true} {
		for _, earlier := range []bool{false, true} {
			for wait := 38 * time.Second; wait <= 42*time.Second; wait += time.Second {
				t.Run(fmt.Sprintf("recreate=%v,earlier=%v,%v", recreate, earlier, wait), func(t *testing.T) {
					g := newGuarded(t, 1, func(d *appsv1.Deployment) {
						d.Spec.ProgressDeadlineSeconds = new(int32(40))
						if recreate {
							d.Spec.Strategy = appsv1.DeploymentStrategy{Type: appsv1.RecreateDeploymentStrategyType}
						}
					})
					if earlier { // v2 has a ReplicaSet already, which is not the last good one
						g.deploy("v2")
						g.run(time.Minute)
						g.deploy("v3")
						g.run(time.Minute)
					}
					g.deploy("unready")
					g.run(wait)
					g.broken = func(pod *corev1.Pod) string {
						if pod.Spec.Containers[0].Image == "v2" && g.Now.Sub(g.started[pod.Name]) < 20*time.Second {
							return "unready"
						}
						return ""
					}
					g.deploy("v2")
					g.run(time.Minute)
					g.expect("v2:1", "Good")
				})
			}
		}
	}
}

// Whatever is deployed, scaled and paused in whatever order, the Deployment ends on a working image, and is Good only on its own.
func TestRollbackConverges(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		g := newGuarded(t, 3, func(d *appsv1.Deployment) {
			d.Spec.ProgressDeadlineSeconds, d.Spec.RevisionHistoryLimit = new(int32(40)), new(int32(0))
			if rapid.Bool().Draw(t, "recreate") {
				d.Spec.Strategy = appsv1.DeploymentStrategy{Type: appsv1.RecreateDeploymentStrategyType}
			} else {
				d.Spec.Strategy.RollingUpdate.MaxSurge = new(genBound(t, "surge"))
				d.Spec.Strategy.RollingUpdate.MaxUnavailable = new(genBound(t, "unavailable"))
			}
		})
		for range rapid.IntRange(1, 8).Draw(t, "steps") {
			switch rapid.IntRange(0, 3).Draw(t, "step") {
			case 0:
				g.scale(rapid.Int32Range(0, 4).Draw(t, "size"))
			case 1:
				g.edit(func(d *appsv1.Deployment) { d.Spec.Paused = !d.Spec.Paused })
			default:
				g.deploy(rapid.SampledFrom([]string{"v1", "v2", "crash", "missing", "unready"}).Draw(t, "image"))
			}
			g.run(time.Duration(rapid.IntRange(0, 45).Draw(t, "seconds")) * time.Second)
		}
		g.edit(func(d *appsv1.Deployment) { d.Spec.Paused = false })
		g.scale(3)
		g.run(2 * time.Minute)
		image := g.deployment().Spec.Template.Spec.Containers[0].Image
		if image[0] == 'v' {
			g.expect(image+":3", "Good")
			return
		}
		pod := g.Pods("default")[0]
		g.expect(pod.Spec.Containers[0].Image+":3", "RolledBack")
		if !placement.Ready(pod) {
			t.Fatalf("rolled back to %s", pod.Spec.Containers[0].Image)
		}
	})
}

// A pod whose condition says that it became ready at 12:00:00 may have become ready at 12:00:00.99.
func TestRolloutKeepsOldPodsForAllOfMinReadySeconds(t *testing.T) {
	for name, test := range map[string]struct {
		edit  func(*appsv1.Deployment)
		stays time.Duration
	}{
		"the default":       {nil, 6 * time.Second},
		"a monitor of 1 s":  {func(d *appsv1.Deployment) { d.Spec.MinReadySeconds = 1 }, 2 * time.Second},
		"as upstream would": {func(d *appsv1.Deployment) { d.Annotations, d.Spec.MinReadySeconds = nil, 5 }, 5 * time.Second},
	} {
		g := newGuarded(t, 1, test.edit)
		g.deploy("v2")
		for g.run(time.Second); len(g.Pods("default")) == 2; {
			g.run(time.Second)
		}
		ready := placement.PodCondition(g.Pods("default")[0], corev1.PodReady).LastTransitionTime
		if stayed := g.Now.Add(-time.Second).Sub(ready.Time); stayed != test.stays {
			t.Errorf("%s: the old pod stayed for %s, want %s", name, stayed, test.stays)
		}
	}
}
