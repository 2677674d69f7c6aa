package pods_test

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"shoal/internal/rules/annotations"
	"shoal/internal/rules/composepod"
	"shoal/internal/rules/exits"
	"shoal/runtime/plan"
	"shoal/runtime/pods"
)

// withoutRestart makes the pod of a Compose service without `restart`, and runsOnce that of one with `restart: "no"`.
func withoutRestart(pod *corev1.Pod) {
	pod.Annotations = map[string]string{annotations.OnExit: annotations.ExitCompletes}
	pod.OwnerReferences = []metav1.OwnerReference{{APIVersion: "apps/v1", Kind: "ReplicaSet", Name: "seed", UID: "seed", Controller: new(true)}}
}

func runsOnce(pod *corev1.Pod) {
	withoutRestart(pod)
	pod.Annotations[annotations.OnCrash] = annotations.ExitStops
}

func composeJob(pod *corev1.Pod) {
	pod.Labels = map[string]string{composepod.ServiceLabel: "migrate"}
	pod.Spec.RestartPolicy = corev1.RestartPolicyNever
}

// cutPower loses the pod's checkpoint and all that the node has reported. The node returns before the cluster, which then shows the pod as stored.
func (r *rig) cutPower(stored *corev1.Pod) {
	r.stop()
	r.engine.Crash()
	if err := os.RemoveAll(filepath.Dir(r.checkpointOf(stored))); err != nil {
		r.t.Fatal(err)
	}
	clear(r.cluster.statuses)
	r.start()
	after(time.Minute)
	r.agent.Set([]*corev1.Pod{stored})
	after(time.Minute)
}

func (r *rig) wantExit(pod *corev1.Pod, starts int, reason string) {
	r.t.Helper()
	if status := r.cluster.status(pod); len(r.callsWith("start ")) != starts || exits.Reason(&status) != reason {
		r.t.Fatalf("want %d starts and the reason %q, got %q and %+v", starts, reason, r.callsWith("start "), status)
	}
}

func TestFinalExitSurvivesPowerCut(t *testing.T) {
	const stillRuns = -1
	for name, c := range map[string]struct {
		kind         func(*corev1.Pod)
		code, starts int
		reason       string
	}{
		"exit 0":                    {withoutRestart, 0, 1, exits.ReasonExited},
		"a worker":                  {withoutRestart, stillRuns, 2, ""},
		"a failure of one run":      {runsOnce, 1, 1, exits.ReasonExited},
		"the middle of one run":     {runsOnce, stillRuns, 1, exits.ReasonInterrupted},
		"the middle of a migration": {composeJob, stillRuns, 1, ""},
	} {
		for _, knowsStart := range []bool{false, true} {
			t.Run(fmt.Sprint(name, ", start reported: ", knowsStart), func(t *testing.T) {
				bubble(t, func(t *testing.T, r *rig) {
					pod := newPod("seed", c.kind)
					r.start(pod)
					after(time.Minute)
					stored := pod.DeepCopy()
					if knowsStart {
						stored.Status = r.cluster.status(pod)
					}
					if c.code != stillRuns {
						r.engine.Exit(string(pod.UID), "main", c.code, false)
						after(time.Second)
					}
					r.cutPower(stored)
					r.wantExit(pod, c.starts, c.reason)
					if status := r.cluster.status(pod); plan.Terminal(status.Phase) != (c.starts == 1) {
						t.Errorf("the phase is %s", status.Phase)
					} else if c.code != stillRuns && int(containerStatus(t, status, "main").State.Terminated.ExitCode) != c.code {
						t.Errorf("the exit code is lost: %+v", status)
					}
				})
			})
		}
	}
}

// A restored cluster has the pod's status, and a node without any record. The status of version 0.7 has no condition.
func TestStoredExitIsFinal(t *testing.T) {
	for name, status := range map[string]corev1.PodStatus{
		"0.7": {ContainerStatuses: []corev1.ContainerStatus{{Name: "main", Ready: true}}},
		"0.8": {
			ContainerStatuses: []corev1.ContainerStatus{{Name: "main"}},
			Conditions:        []corev1.PodCondition{{Type: exits.Condition, Status: corev1.ConditionTrue, Reason: exits.ReasonExited}},
		},
	} {
		t.Run(name, func(t *testing.T) {
			bubble(t, func(t *testing.T, r *rig) {
				pod := newPod("seed", withoutRestart)
				pod.Status = *status.DeepCopy()
				pod.Status.Phase, pod.Status.ContainerStatuses[0].State.Terminated = corev1.PodRunning, &corev1.ContainerStateTerminated{}
				r.start(pod)
				after(time.Minute)
				r.wantExit(pod, 0, exits.ReasonExited)
			})
		})
	}
}

func TestRestartedPeerKeepsAFinishedPod(t *testing.T) {
	bubble(t, func(t *testing.T, r *rig) {
		pod := newPod("seed", runsOnce)
		r.start(pod)
		after(time.Minute)
		r.stop()
		r.start(pod)
		after(time.Minute)
		r.wantExit(pod, 1, "")
		r.engine.Exit(string(pod.UID), "main", 0, false)
		after(time.Second)
		r.stop()
		r.start(pod)
		after(time.Minute)
		r.wantExit(pod, 1, exits.ReasonExited)
		if status := r.cluster.status(pod); status.Phase != corev1.PodRunning || !plan.IsReady(&status) {
			t.Errorf("the status is %+v", status)
		}
	})
}

func TestOnlyAPodThatRunsOnceIsEndedByAShutdown(t *testing.T) {
	bubble(t, func(t *testing.T, r *rig) {
		worker, once, done := newPod("worker", withoutRestart), newPod("once", runsOnce), newPod("done", withoutRestart)
		r.start(worker, once, done)
		after(time.Minute)
		r.engine.Exit(string(done.UID), "main", 0, false)
		after(time.Second)
		r.agent.ShutDown(t.Context(), pods.Shutdown{Total: time.Minute, Critical: time.Second})
		after(time.Second)
		r.wantExit(worker, 3, "")
		r.wantExit(once, 3, exits.ReasonInterrupted)
		r.wantExit(done, 3, exits.ReasonExited)
	})
}

// The workload acts on the first status with the phase Failed.
func TestEvictedPodThatRunsOnceFailsWithItsCondition(t *testing.T) {
	bubble(t, func(t *testing.T, r *rig) {
		pod := newPod("once", runsOnce)
		r.cluster.answer = func(_ *corev1.Pod, status corev1.PodStatus) {
			if status.Phase == corev1.PodFailed && exits.Reason(&status) != exits.ReasonInterrupted {
				t.Errorf("reported %+v", status)
			}
		}
		r.start(pod)
		after(time.Minute)
		r.agent.Disrupt(pod.UID, "", "memory")
		after(time.Minute)
		r.wantExit(pod, 1, exits.ReasonInterrupted)
	})
}

func TestEvictedPodWaitsForItsTombstone(t *testing.T) {
	bubble(t, func(t *testing.T, r *rig) {
		byUser, evicted := newPod("restarted", runsOnce), newPod("evicted", runsOnce)
		r.start(byUser, evicted)
		after(time.Minute)
		byUser, evicted = deleting(byUser, 1), deleting(evicted, 1)
		evicted.Status.Conditions = []corev1.PodCondition{{Type: corev1.DisruptionTarget, Status: corev1.ConditionTrue}}
		r.agent.Set([]*corev1.Pod{byUser, evicted})
		after(30 * time.Second)
		r.wantExit(evicted, 2, exits.ReasonInterrupted)
		if !r.cluster.isDeleted(byUser) || r.cluster.isDeleted(evicted) {
			t.Errorf("deleted: the user's %t, the evicted %t", r.cluster.isDeleted(byUser), r.cluster.isDeleted(evicted))
		}
		after(time.Minute)
		if !r.cluster.isDeleted(evicted) {
			t.Error("the pod stays, although no tombstone comes")
		}
	})
}
