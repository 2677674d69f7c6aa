package pods_test

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"shoal/runtime/capacity"
	"shoal/runtime/engine"
)

// node is a ledger of a node with so many processors.
func node(cpu string, running ...*corev1.Pod) *capacity.Ledger {
	ledger := capacity.NewLedger()
	ledger.SetCapacity(capacity.Capacity{Allocatable: corev1.ResourceList{
		corev1.ResourceCPU: resource.MustParse(cpu), corev1.ResourceMemory: resource.MustParse("1Gi"), corev1.ResourcePods: resource.MustParse("3"),
	}})
	ledger.SetRunning(running)
	return ledger
}

// asks gives the pod's first container requests and limits of so much.
func asks(cpu, memory string) func(*corev1.Pod) {
	return func(p *corev1.Pod) {
		list := corev1.ResourceList{corev1.ResourceCPU: resource.MustParse(cpu), corev1.ResourceMemory: resource.MustParse(memory)}
		p.Spec.Containers[0].Resources = corev1.ResourceRequirements{Requests: list, Limits: list}
	}
}

// resized is the pod as the API shows it after a resize.
func resized(pod *corev1.Pod, cpu, memory string) *corev1.Pod {
	out := pod.DeepCopy()
	out.Generation++
	asks(cpu, memory)(out)
	return out
}

func TestResizeInPlace(t *testing.T) {
	bubble(t, func(t *testing.T, r *rig) {
		pod := newPod("web", asks("1", "64Mi"))
		r.ledger = node("2", pod)
		r.start()
		r.agent.Set([]*corev1.Pod{pod})
		after(time.Second)
		if got := r.engine.Resources("web", "main"); got.Memory != 64<<20 || got.CPUQuota != 100_000 {
			t.Fatalf("at first %+v", got)
		}

		bigger := resized(pod, "1500m", "128Mi")
		r.ledger.Upsert(bigger)
		r.agent.Upsert(bigger)
		after(time.Second)
		s := r.cluster.status(pod)
		c := containerStatus(t, s, "main")
		if got := r.engine.Resources("web", "main"); got.Memory != 128<<20 || got.CPUQuota != 150_000 || c.RestartCount != 0 {
			t.Errorf("after the resize %+v, %d restarts", got, c.RestartCount)
		}
		if s.AllocatedResources.Cpu().MilliValue() != 1500 || s.Resources.Limits.Memory().Value() != 128<<20 {
			t.Errorf("the pod has %v, with %+v", s.AllocatedResources, s.Resources)
		}
		if c.Resources.Limits.Memory().Value() != 128<<20 || c.AllocatedResources.Cpu().MilliValue() != 1500 ||
			condition(s, corev1.PodResizeInProgress).Type != "" {
			t.Errorf("status %+v, conditions %+v", c, s.Conditions)
		}
		for _, want := range []string{"ResizeStarted: Pod resize started: {", `"cpu":"1500m"`, "ResizeCompleted"} {
			if r.cluster.eventCount(want) == 0 {
				t.Errorf("no event with %q: %q", want, r.cluster.events)
			}
		}

		// What the node cannot ever give, and what it cannot give now.
		for _, test := range []struct{ cpu, reason, message string }{
			{"3", corev1.PodReasonInfeasible, "Node didn't have enough capacity: cpu, requested: 3000, capacity: 2000"},
			{"2", corev1.PodReasonDeferred, "Node didn't have enough resource: cpu, requested: 2000, used: 300, capacity: 2000"},
		} {
			neighbour := newPod("neighbour", asks("300m", "64Mi"))
			r.ledger.Reserve([]capacity.Reservation{capacity.ReservationOf(neighbour)}, time.Now())
			wants := resized(bigger, test.cpu, "128Mi")
			r.ledger.Upsert(wants)
			r.agent.Upsert(wants)
			after(time.Second)
			s = r.cluster.status(pod)
			c = containerStatus(t, s, "main")
			if got := condition(s, corev1.PodResizePending); got.Status != corev1.ConditionTrue || got.Reason != test.reason ||
				got.Message != test.message {
				t.Errorf("%s processors: condition %+v", test.cpu, got)
			}
			if c.Resources.Limits.Cpu().MilliValue() != 1500 || r.engine.Resources("web", "main").CPUQuota != 150_000 {
				t.Errorf("%s processors: %+v", test.cpu, c.Resources)
			}
			after(capacity.GrantTTL)
		}
		after(10 * time.Second) // the neighbour never came
		if got := r.engine.Resources("web", "main").CPUQuota; got != 200_000 {
			t.Errorf("there is room now, and the quota is %d", got)
		}
	})
}

// TestRoomGoesToTheMostImportant of the pods that wait to grow: by priority, then who is guaranteed all it may use, then who has waited longest.
func TestRoomGoesToTheMostImportant(t *testing.T) {
	bubble(t, func(t *testing.T, r *rig) {
		holder := newPod("holder", asks("1500m", "64Mi"))
		late, early := newPod("late", asks("100m", "64Mi")), newPod("early", asks("100m", "64Mi"))
		for _, pod := range []*corev1.Pod{late, early} { // they may use more memory than they ask for
			delete(pod.Spec.Containers[0].Resources.Limits, corev1.ResourceMemory)
		}
		guaranteed, urgent := newPod("guaranteed", asks("100m", "64Mi")), newPod("urgent", asks("100m", "64Mi"))
		urgent.Spec.Priority = new(int32(7))
		all := []*corev1.Pod{holder, late, early, guaranteed, urgent}
		r.ledger = node("2", all...)
		r.start()
		r.agent.Set(all)
		after(time.Second)
		for _, pod := range []*corev1.Pod{early, late, guaranteed, urgent} {
			wants := pod.DeepCopy()
			wants.Generation++
			wants.Spec.Containers[0].Resources.Requests[corev1.ResourceCPU] = resource.MustParse("1400m")
			wants.Spec.Containers[0].Resources.Limits[corev1.ResourceCPU] = resource.MustParse("1400m")
			r.ledger.Upsert(wants)
			r.agent.Upsert(wants)
			after(time.Second)
		}
		last := holder
		for _, next := range []*corev1.Pod{urgent, guaranteed, early, late} {
			r.ledger.Remove(last.UID) // first, as in a peer: the agent has those who wait ask at once
			r.agent.Remove(last.UID)
			after(time.Second)
			for _, pod := range []*corev1.Pod{urgent, guaranteed, early, late} {
				if grown := r.engine.Resources(pod.Name, "main").CPUQuota == 140_000; grown && pod == next {
					break
				} else if grown || pod == next {
					t.Errorf("after %s went, %s has grown: %t, and it was %s's turn", last.Name, pod.Name, grown, next.Name)
				}
			}
			last = next
		}
	})
}

func TestResizeRestartsOnlyWhatAsksForIt(t *testing.T) {
	bubble(t, func(t *testing.T, r *rig) {
		r.start()
		pod := newPod("web", asks("1", "64Mi"), policy(corev1.RestartPolicyOnFailure), func(p *corev1.Pod) {
			p.Spec.Containers = append(p.Spec.Containers, newContainer("other"))
			p.Spec.Containers[0].ResizePolicy = []corev1.ContainerResizePolicy{
				{ResourceName: corev1.ResourceCPU, RestartPolicy: corev1.NotRequired}, {ResourceName: corev1.ResourceMemory,
					RestartPolicy: corev1.RestartContainer},
			}
		})
		r.agent.Set([]*corev1.Pod{pod})
		after(time.Second)
		pod = resized(pod, "2", "64Mi")
		r.agent.Upsert(pod)
		after(time.Second)
		if c := containerStatus(t, r.cluster.status(pod), "main"); c.RestartCount != 0 || r.engine.Resources("web", "main").CPUQuota != 200_000 {
			t.Errorf("more cpu: %d restarts, %+v", c.RestartCount, r.engine.Resources("web", "main"))
		}
		pod = resized(pod, "2", "96Mi")
		r.agent.Upsert(pod)
		after(time.Second)
		s := r.cluster.status(pod)
		if c := containerStatus(t, s, "main"); c.RestartCount != 1 || c.State.Running == nil || r.engine.Resources("web", "main").Memory != 96<<20 {
			t.Errorf("more memory: %+v, %+v", c, r.engine.Resources("web", "main"))
		}
		if c := containerStatus(t, s, "other"); c.RestartCount != 0 || r.cluster.eventCount("Container main resize requires restart") != 1 {
			t.Errorf("the other container %+v, events %q", c, r.cluster.events)
		}
	})
}

// TestPodLevelResize: containers without limits of their own have the pod's, and change with them.
func TestPodLevelResize(t *testing.T) {
	bubble(t, func(t *testing.T, r *rig) {
		within := func(pod *corev1.Pod, memory string) *corev1.Pod {
			out := resized(pod, "1", "64Mi")
			out.Spec.Resources = &corev1.ResourceRequirements{Limits: corev1.ResourceList{corev1.ResourceMemory: resource.MustParse(memory)}}
			return out
		}
		check := func(pod *corev1.Pod, memory int64, restarts int32) {
			t.Helper()
			after(time.Second)
			s := r.cluster.status(pod)
			for name, want := range map[string]int64{"main": 64 << 20, "open": memory, "eager": memory} {
				if got := r.engine.Resources("web", name).Memory; got != want {
					t.Errorf("container %s has %d, want %d", name, got, want)
				}
				if shown := containerStatus(t, s, name).Resources.Limits; name != "main" && len(shown) > 0 {
					t.Errorf("container %s shows limits %v that are the pod's", name, shown)
				}
			}
			if open, eager := containerStatus(t, s, "open").RestartCount, containerStatus(t, s, "eager").RestartCount; open != 0 ||
				eager != restarts {
				t.Errorf("%d and %d restarts, want 0 and %d", open, eager, restarts)
			}
		}
		r.start()
		pod := within(newPod("web", func(p *corev1.Pod) {
			eager := newContainer("eager")
			eager.ResizePolicy = []corev1.ContainerResizePolicy{{ResourceName: corev1.ResourceMemory, RestartPolicy: corev1.RestartContainer}}
			p.Spec.Containers = append(p.Spec.Containers, newContainer("open"), eager)
		}), "128Mi")
		r.agent.Set([]*corev1.Pod{pod})
		check(pod, 128<<20, 0)
		pod = within(pod, "256Mi")
		r.agent.Upsert(pod)
		check(pod, 256<<20, 1)
	})
}

func TestResizeThatFailsIsShown(t *testing.T) {
	bubble(t, func(t *testing.T, r *rig) {
		r.start()
		pod := newPod("web", asks("1", "64Mi"))
		r.agent.Set([]*corev1.Pod{pod})
		after(time.Second)
		r.engine.ResizeErr = fmt.Errorf("%w: attempting to set pod memory limit (1) below current usage (2)", engine.ErrConfig)
		smaller := resized(pod, "1", "1Mi")
		r.agent.Upsert(smaller)
		after(time.Second)
		s := r.cluster.status(pod)
		if c := condition(s, corev1.PodResizeInProgress); c.Reason != corev1.PodReasonError || !strings.Contains(c.Message, "below current usage") {
			t.Errorf("condition %+v", c)
		}
		if c := containerStatus(t, s, "main"); c.Resources.Limits.Memory().Value() != 64<<20 || c.AllocatedResources.Memory().Value() != 1<<20 {
			t.Errorf("status %+v", c)
		}

		// A successor of the agent goes on with it.
		r.stop()
		r.engine.ResizeErr = nil
		r.start(smaller)
		after(15 * time.Second)
		if got := r.engine.Resources("web", "main").Memory; got != 1<<20 {
			t.Errorf("limit %d", got)
		}
	})
}

// TestPodWithoutAllocationIsAdopted: a running pod whose checkpoint has no resources keeps running.
func TestPodWithoutAllocationIsAdopted(t *testing.T) {
	for generation, resizes := range map[int64]int{1: 0, 2: 1} {
		bubble(t, func(t *testing.T, r *rig) {
			r.ledger = node("2")
			r.start()
			pod := newPod("web", asks("1", "64Mi"), func(p *corev1.Pod) {
				p.Generation = generation
				p.Spec.SecurityContext = &corev1.PodSecurityContext{} // an unsafe sysctl was once set without a word
			})
			r.ledger.Reserve([]capacity.Reservation{capacity.ReservationOf(pod)}, time.Now())
			r.ledger.Upsert(pod)
			r.agent.Set([]*corev1.Pod{pod})
			after(time.Second)
			r.stop()
			path := filepath.Join(r.dir, "agent/pods", string(pod.UID), "pod.json")
			var saved map[string]any
			text, err := os.ReadFile(path)
			if err == nil {
				err = json.Unmarshal(text, &saved)
			}
			if err != nil {
				t.Fatal(err)
			}
			record := saved["Record"].(map[string]any)
			for _, field := range []string{"Allocated", "Applied", "Around"} {
				delete(record, field)
			}
			if text, err = json.Marshal(saved); err != nil {
				t.Fatal(err)
			}
			if err := os.WriteFile(path, text, 0o600); err != nil {
				t.Fatal(err)
			}

			old := pod.DeepCopy()
			old.Spec.SecurityContext.Sysctls = []corev1.Sysctl{{Name: "kernel.msgmax", Value: "1"}}
			r.ledger = node("2") // which knows of no reservation
			r.ledger.Upsert(old)
			r.start(old)
			after(time.Minute)
			s := r.cluster.status(pod)
			if c := containerStatus(t, s, "main"); c.State.Running == nil || c.RestartCount != 0 || c.Resources.Limits.Memory().Value() != 64<<20 ||
				r.ledger.Unasked(pod.UID) {
				t.Errorf("generation %d: %+v", generation, c)
			}
			if got := r.callsWith("resize"); len(got) != resizes || r.cluster.eventCount("Resize") > 0 {
				t.Errorf("generation %d: %q, events %q", generation, got, r.cluster.events)
			}
		})
	}
}
