package pods_test

import (
	"slices"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"shoal/runtime/engine"
	"shoal/runtime/pods/podstest"
)

const slowStop = 10 * time.Minute

func stopsSlowly(engine.ContainerSpec) podstest.Program { return podstest.Program{StopDelay: slowStop} }

func terminating(p *corev1.Pod) {
	p.DeletionTimestamp = &metav1.Time{Time: time.Now().Add(time.Hour)}
	p.DeletionGracePeriodSeconds = new(int64(time.Hour.Seconds()))
}

func replicaOf(set types.UID) func(*corev1.Pod) {
	return func(p *corev1.Pod) {
		p.OwnerReferences = []metav1.OwnerReference{{Kind: "ReplicaSet", Name: string(set), UID: set, Controller: new(true)}}
	}
}

// https://github.com/stategraph/stategraph/issues/526: a new PostgreSQL pod started beside the terminating one, and corrupted the WAL.
func TestSuccessorWaitsForTerminatingWriter(t *testing.T) {
	onNode := func(p *corev1.Pod) {
		withClaim("")(p)
		p.Spec.Volumes[0].VolumeSource = corev1.VolumeSource{HostPath: &corev1.HostPathVolumeSource{Path: "/srv/db"}}
	}
	for name, volume := range map[string]func(*corev1.Pod){"local": withClaim("local"), "replicated": withClaim("leases"), "path": onNode} {
		t.Run(name, func(t *testing.T) {
			bubble(t, func(t *testing.T, r *rig) {
				r.engine.Program = stopsSlowly
				r.start(newPod("db", volume, replicaOf("db")))
				r.expectRunning("at first", "db")
				r.agent.Upsert(newPod("db", volume, replicaOf("db"), terminating))
				r.agent.Upsert(newPod("renamed", volume, replicaOf("renamed")))
				for range slowStop / time.Second {
					if after(time.Second); len(r.engine.RunningPods()) > 1 {
						t.Fatal("both pods run")
					}
				}
				r.expectRunning("in the end", "renamed")
				if n := r.cluster.eventCount("WaitingForPredecessor"); n != 1 {
					t.Errorf("%d events about the wait, want 1", n)
				}
			})
		})
	}
}

func TestSuccessorIsOnlyWhoWritesTheSameFiles(t *testing.T) {
	readOnly := func(p *corev1.Pod) { p.Spec.Containers[0].VolumeMounts[0].ReadOnly = true }
	elsewhere := func(p *corev1.Pod) { p.Namespace = "other" }
	bubble(t, func(_ *testing.T, r *rig) {
		r.engine.Program = stopsSlowly
		r.start(newPod("db", withClaim("local")))
		r.expectRunning("at first", "db")
		r.agent.Upsert(newPod("db", withClaim("local"), terminating))
		r.agent.Upsert(newPod("reader", withClaim("local"), readOnly))
		r.agent.Upsert(newPod("separate", withClaim("leases")))
		r.agent.Upsert(newPod("tenant", withClaim("local"), elsewhere))
		r.expectRunning("while db stops", "db reader separate tenant")
	})
}

func TestSuccessorDoesNotSlowReplicasThatShareAClaim(t *testing.T) {
	bubble(t, func(t *testing.T, r *rig) {
		r.engine.Program = stopsSlowly
		replica := func(name string, set types.UID, more ...func(*corev1.Pod)) *corev1.Pod {
			return newPod(name, slices.Concat(more, []func(*corev1.Pod){withClaim("local"), replicaOf(set)})...)
		}
		r.start(replica("a1", "a"), replica("a2", "a"))
		r.expectRunning("at first", "a1 a2")
		r.agent.Upsert(replica("a1", "a", terminating))
		r.agent.Upsert(replica("b1", "b"))
		r.expectRunning("after the first step", "a1 a2 b1")
		r.agent.Upsert(replica("a2", "a", terminating))
		r.agent.Upsert(replica("b2", "b"))
		r.expectRunning("after the second step", "a1 a2 b1 b2")
	})
}
