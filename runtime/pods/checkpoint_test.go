package pods_test

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"

	"shoal/runtime/pods/podstest"
)

func (r *rig) checkpointOf(pod *corev1.Pod) string {
	return filepath.Join(r.dir, "agent/pods", string(pod.UID), "pod.json")
}

func (r *rig) read(path string) []byte {
	r.t.Helper()
	data, err := os.ReadFile(path)
	if err != nil {
		r.t.Fatal(err)
	}
	return data
}

// echo returns every reported status to the agent, as the API does.
func (r *rig) echo() {
	r.cluster.answer = func(pod *corev1.Pod, status corev1.PodStatus) {
		stored := pod.DeepCopy()
		stored.Status = status
		stored.ResourceVersion += "1"
		r.agent.Upsert(stored)
	}
}

// countCheckpoints returns a function that counts the writes of the pod's checkpoint since its last call.
func (r *rig) countCheckpoints(pod *corev1.Pod) func() int {
	dir := filepath.Dir(r.checkpointOf(pod))
	watch, err := unix.InotifyInit1(unix.IN_NONBLOCK | unix.IN_CLOEXEC)
	if err = errors.Join(err, os.MkdirAll(dir, 0o755)); err == nil {
		_, err = unix.InotifyAddWatch(watch, dir, unix.IN_MOVE) // both ends of a rename, because equal events in a row are merged
	}
	if err != nil {
		r.t.Fatal(err)
	}
	r.t.Cleanup(func() { _ = unix.Close(watch) })
	return func() int {
		events := make([]byte, 1<<16)
		n, _ := unix.Read(watch, events)
		return bytes.Count(events[:max(n, 0)], []byte("pod.json\x00"))
	}
}

func TestCheckpointWrites(t *testing.T) {
	bubble(t, func(t *testing.T, r *rig) {
		r.echo()
		r.start()
		pod := newPod("job", policy(corev1.RestartPolicyNever))
		written := r.countCheckpoints(pod)
		r.agent.Set([]*corev1.Pod{pod})
		after(time.Second)
		if n := written(); n != 2 {
			t.Errorf("%d writes for a start, want one before it and one after it", n)
		}
		after(time.Minute)
		if n := written(); n != 1 || !bytes.Contains(r.read(r.checkpointOf(pod)), []byte(`"resourceVersion":"1"`)) {
			t.Errorf("%d deferred writes, want one with the stored pod: %s", n, r.read(r.checkpointOf(pod)))
		}
		r.engine.Exit(string(pod.UID), "main", 0, false)
		after(time.Second)
		if n := written(); n != 1 || r.cluster.status(pod).Phase != corev1.PodSucceeded {
			t.Errorf("%d writes until the phase %s, want one", n, r.cluster.status(pod).Phase)
		}
	})
}

// TestKilledPeerAdoptsAtAnyMoment restarts the agent with the checkpoint that a kill would have left, at each step of a Job's life.
func TestKilledPeerAdoptsAtAnyMoment(t *testing.T) {
	for kill := time.Duration(0); kill < 20*time.Millisecond; kill += time.Millisecond / 2 {
		bubble(t, func(t *testing.T, r *rig) {
			r.engine.Program = programs(map[string]podstest.Program{"main": {RunFor: 5 * time.Millisecond}})
			pod := newPod("job", policy(corev1.RestartPolicyOnFailure))
			r.start(pod)
			after(kill)
			left, missing := os.ReadFile(r.checkpointOf(pod))
			if missing != nil && len(r.callsWith("create ")) > 0 {
				t.Errorf("after %s: a container without a checkpoint", kill)
			}
			r.stop() // which writes what was deferred
			if missing != nil {
				_ = os.Remove(r.checkpointOf(pod))
			} else if err := os.WriteFile(r.checkpointOf(pod), left, 0o600); err != nil {
				t.Fatal(err)
			}
			r.start(pod)
			after(time.Minute)
			status := r.cluster.status(pod)
			if status.Phase != corev1.PodSucceeded || containerStatus(t, status, "main").RestartCount != 0 {
				t.Errorf("killed after %s: %+v after %q", kill, status, r.engine.Calls())
			}
		})
	}
}

// TestFinishedJobSurvivesPowerCut cuts the power when the end of a Job is reported. Of the files only the exit log is synced, and the node's replica
// may still show the pod as pending.
func TestFinishedJobSurvivesPowerCut(t *testing.T) {
	for name, damage := range map[string]func(path string, running []byte) error{
		"stale":   func(path string, running []byte) error { return os.WriteFile(path, running, 0o600) },
		"empty":   func(path string, _ []byte) error { return os.WriteFile(path, nil, 0o600) },
		"missing": func(path string, _ []byte) error { return os.RemoveAll(filepath.Dir(path)) },
	} {
		for _, restart := range []corev1.RestartPolicy{corev1.RestartPolicyNever, corev1.RestartPolicyOnFailure} {
			t.Run(fmt.Sprint(name, " ", restart), func(t *testing.T) {
				bubble(t, func(t *testing.T, r *rig) {
					pod, log := newPod("job", policy(restart)), filepath.Join(r.dir, "agent/exits")
					var synced []byte
					r.cluster.answer = func(_ *corev1.Pod, status corev1.PodStatus) {
						if status.Phase == corev1.PodSucceeded && synced == nil {
							synced = r.read(log)
						}
					}
					r.start(pod)
					after(time.Minute)
					running := r.read(r.checkpointOf(pod))
					r.engine.Exit(string(pod.UID), "main", 0, false)
					after(time.Second)
					r.stop()
					r.engine.Crash()
					if err := errors.Join(damage(r.checkpointOf(pod), running), os.WriteFile(log, synced, 0o600)); err != nil {
						t.Fatal(err)
					}
					clear(r.cluster.statuses)
					r.start()
					after(time.Minute) // without the cluster
					r.agent.Set([]*corev1.Pod{pod})
					after(time.Minute)
					if starts, status := r.callsWith("start "), r.cluster.status(pod); len(starts) != 1 || status.Phase != corev1.PodSucceeded {
						t.Errorf("phase %s after %q", status.Phase, starts)
					}
				})
			})
		}
	}
}

// TestFinishedContainerSurvivesPowerCut: one container of two has finished.
func TestFinishedContainerSurvivesPowerCut(t *testing.T) {
	bubble(t, func(t *testing.T, r *rig) {
		pod := newPod("job", policy(corev1.RestartPolicyOnFailure))
		pod.Spec.Containers = append(pod.Spec.Containers, newContainer("slow"))
		r.start(pod)
		after(time.Minute)
		stale := r.read(r.checkpointOf(pod))
		r.engine.Exit(string(pod.UID), "main", 0, false)
		after(time.Second)
		r.stop()
		r.engine.Crash()
		if err := os.WriteFile(r.checkpointOf(pod), stale, 0o600); err != nil {
			t.Fatal(err)
		}
		r.start()
		after(time.Minute)
		if len(r.callsWith("create job/main")) != 1 || len(r.callsWith("create job/slow")) != 2 {
			t.Errorf("calls: %q", r.callsWith("create "))
		}
	})
}

// TestCheckpointNewerThanExitLogWins: the log has the first crash of a container that runs again.
func TestCheckpointNewerThanExitLogWins(t *testing.T) {
	bubble(t, func(t *testing.T, r *rig) {
		pod := newPod("job", policy(corev1.RestartPolicyOnFailure))
		r.start(pod)
		after(time.Minute)
		r.engine.Exit(string(pod.UID), "main", 1, false)
		after(time.Minute)
		r.stop()
		r.engine.Crash()
		r.start(pod)
		after(time.Minute)
		if c := containerStatus(t, r.cluster.status(pod), "main"); c.RestartCount != 2 || c.State.Running == nil {
			t.Errorf("after a crash and a reboot: %+v", c)
		}
	})
}

func TestOnlyContainersWithoutWritableVolumesAreVolatile(t *testing.T) {
	bubble(t, func(t *testing.T, r *rig) {
		pod := newPod("job", func(p *corev1.Pod) {
			p.Spec.Containers = []corev1.Container{newContainer("reader"), newContainer("writer")}
			p.Spec.Containers[0].VolumeMounts = []corev1.VolumeMount{{Name: "data", MountPath: "/data", ReadOnly: true}}
			p.Spec.Containers[1].VolumeMounts = []corev1.VolumeMount{{Name: "data", MountPath: "/data"}}
		})
		r.start(pod)
		after(time.Second)
		var volatile []string
		for _, name := range []string{"reader", "writer"} {
			c, err := r.agent.Container(pod.UID, name)
			if err != nil {
				t.Fatal(err)
			}
			if spec, _ := r.engine.Spec(c.ID); spec.Volatile {
				volatile = append(volatile, name)
			}
		}
		if !slices.Equal(volatile, []string{"reader"}) {
			t.Errorf("volatile: %q", volatile)
		}
	})
}
