package health

import (
	"slices"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"shoal/internal/rules/annotations"
	"shoal/internal/rules/composepod"
	"shoal/internal/rules/rollout"
	"shoal/peer/wire/releaseapi"
	"shoal/peer/wire/releaseapi/record"
)

var (
	since   = time.Unix(10_000, 5e8)
	earlier = since.Add(-time.Hour)
)

func meta(name, owner string) metav1.ObjectMeta {
	m := metav1.ObjectMeta{Name: name, UID: types.UID(name), CreationTimestamp: metav1.NewTime(since.Truncate(time.Second))}
	if owner != "" {
		m.OwnerReferences = []metav1.OwnerReference{{UID: types.UID(owner), Controller: new(true)}}
	}
	return m
}

func item(apiVersion, kind, name string) record.Item {
	return record.Item{Ref: releaseapi.Ref{APIVersion: apiVersion, Kind: kind, Name: name}}
}

func running(name, owner string, ready bool, restarts int32) corev1.Pod {
	pod := corev1.Pod{ObjectMeta: meta(name, owner), Status: corev1.PodStatus{Phase: corev1.PodRunning, ContainerStatuses: []corev1.ContainerStatus{{
		Name: "main", Ready: ready, RestartCount: restarts, State: corev1.ContainerState{Running: &corev1.ContainerStateRunning{}},
	}}}}
	if ready {
		pod.Status.Conditions = []corev1.PodCondition{{Type: corev1.PodReady, Status: corev1.ConditionTrue}}
	}
	return pod
}

func waiting(name, owner, reason string, exits int32) corev1.Pod {
	pod := running(name, owner, false, max(0, exits-1))
	c := &pod.Status.ContainerStatuses[0]
	c.State = corev1.ContainerState{Waiting: &corev1.ContainerStateWaiting{Reason: reason}}
	if exits > 0 {
		c.LastTerminationState.Terminated = &corev1.ContainerStateTerminated{ExitCode: 1}
	}
	return pod
}

// web is a Deployment whose status says that its rollout is complete. Its ReplicaSets are old and new.
func web(pods ...corev1.Pod) (record.Inventory, *Snapshot) {
	s := &Snapshot{Pods: pods, Deployments: []appsv1.Deployment{{
		ObjectMeta: meta("web", ""), Status: appsv1.DeploymentStatus{Replicas: 1, UpdatedReplicas: 1, AvailableReplicas: 1},
	}}}
	for name, revision := range map[string]string{"old": "9", "new": "10"} {
		set := appsv1.ReplicaSet{ObjectMeta: meta(name, "web")}
		set.Annotations = map[string]string{"deployment.kubernetes.io/revision": revision}
		s.ReplicaSets = append(s.ReplicaSets, set)
	}
	return record.Inventory{item("v1", "ConfigMap", "config"), item("apps/v1", "Deployment", "web")}, s
}

func check(j *Judge, after time.Duration) func(record.Inventory, *Snapshot) Verdict {
	return func(items record.Inventory, s *Snapshot) Verdict { return j.Check(items, s, since.Add(after)) }
}

func wantFailure(t *testing.T, f *releaseapi.Failure, pod, text string) {
	t.Helper()
	if f == nil || f.Pod != pod || !strings.Contains(f.Message, text) {
		t.Errorf("the failure is %+v, want %q of pod %q", f, text, pod)
	}
}

func TestReadyNeedsStablePods(t *testing.T) {
	j := &Judge{Since: since}
	for _, step := range []struct {
		after    time.Duration
		restarts int32
		ready    bool
	}{{0, 0, false}, {4 * time.Second, 0, false}, {6 * time.Second, 1, false}, {10 * time.Second, 1, false}, {11 * time.Second, 1, true}} {
		v := check(j, step.after)(web(running("p", "new", true, step.restarts), waiting("previous", "old", "CrashLoopBackOff", 9)))
		if v.Ready != step.ready || v.Failure != nil || (v.Unstable == nil) != step.ready {
			t.Errorf("after %s: %+v", step.after, v)
		}
	}
}

func TestFailureAtTheThirdExit(t *testing.T) {
	j := &Judge{Since: since}
	if v := check(j, 0)(web(waiting("p", "new", "CrashLoopBackOff", 2))); v.Ready || v.Failure != nil || len(v.Waiting) != 1 {
		t.Errorf("after two exits: %+v", v)
	}
	wantFailure(t, check(j, time.Second)(web(waiting("p", "new", "CrashLoopBackOff", 3))).Failure, "p", "exited 3 times")
}

func TestFailureAfterAStartErrorHasLasted(t *testing.T) {
	j := &Judge{Since: since}
	check(j, 0)(web(waiting("p", "new", "ErrImagePull", 0)))
	if v := check(j, rollout.StartErrorGrace-time.Second)(web(waiting("p", "new", "ImagePullBackOff", 0))); v.Failure != nil {
		t.Errorf("too early: %+v", v.Failure)
	}
	wantFailure(t, check(j, rollout.StartErrorGrace)(web(waiting("p", "new", "ErrImagePull", 0))).Failure, "p", "cannot start")
}

// A release that repairs a ConfigMap must not be blamed for the exits before it.
func TestEarlierCrashesAreRestartedNotBlamed(t *testing.T) {
	pod := waiting("p", "new", "CrashLoopBackOff", 40)
	pod.CreationTimestamp.Time = earlier
	items, s := web(pod)
	failed := appsv1.DeploymentCondition{Type: appsv1.DeploymentProgressing, Reason: rollout.ReasonFailed, Message: "deadline"}
	failed.LastTransitionTime.Time = earlier
	s.Deployments[0].Status.Conditions = []appsv1.DeploymentCondition{failed}
	if v := check(&Judge{Since: since}, 0)(items, s); v.Ready || v.Failure != nil || len(v.Restart) != 1 {
		t.Errorf("got %+v", v)
	}
	s.Deployments[0].Status.Conditions[0].LastTransitionTime.Time = since.Truncate(time.Second)
	wantFailure(t, check(&Judge{Since: since}, 0)(items, s).Failure, "p", "deadline")
}

// https://github.com/helm/helm/issues/11468: after a rollback, a StatefulSet kept its broken pod.
func TestStuckStatefulSetPodsAreRestarted(t *testing.T) {
	set := appsv1.StatefulSet{ObjectMeta: meta("db", ""), Status: appsv1.StatefulSetStatus{UpdateRevision: "good"}}
	set.Spec.Replicas, set.Spec.UpdateStrategy.RollingUpdate = new(int32(4)), &appsv1.RollingUpdateStatefulSetStrategy{Partition: new(int32(1))}
	items, s := record.Inventory{item("apps/v1", "StatefulSet", "db")}, &Snapshot{StatefulSets: []appsv1.StatefulSet{set}, Pods: []corev1.Pod{
		waiting("db-0", "db", "ErrImagePull", 0), running("db-1", "db", true, 0),
		running("db-2", "db", false, 0), waiting("db-3", "db", "ErrImagePull", 0),
	}}
	j := &Judge{Since: since}
	for _, step := range []struct {
		after time.Duration
		want  string
	}{{0, "db-3"}, {rollout.StartErrorGrace, "db-2db-3"}} {
		v, got := check(j, step.after)(items, s), ""
		for _, pod := range v.Restart {
			got += pod.Name
		}
		if got != step.want || v.Failure != nil || v.Ready {
			t.Errorf("after %s: restarts %q, %+v", step.after, got, v)
		}
	}
}

func TestJobsHaveTheirOwnLimit(t *testing.T) {
	items := record.Inventory{item("batch/v1", "Job", "migrate")}
	s := &Snapshot{Jobs: []batchv1.Job{{ObjectMeta: meta("migrate", "")}}, Pods: []corev1.Pod{waiting("p", "migrate", "CrashLoopBackOff", 5)}}
	if v := check(&Judge{Since: since}, 0)(items, s); v.Ready || v.Failure != nil || v.Restart != nil {
		t.Errorf("a retrying Job: %+v", v)
	}
	s.Pods[0].Status.Phase = corev1.PodFailed
	s.Jobs[0].Status.Conditions = []batchv1.JobCondition{{Type: batchv1.JobFailed, Status: corev1.ConditionTrue, Message: "backoff limit"}}
	wantFailure(t, check(&Judge{Since: since}, 0)(items, s).Failure, "p", "backoff limit")

	items[0].TTL = 60
	wantFailure(t, check(&Judge{Since: since}, time.Second)(items, &Snapshot{}).Failure, "", "was deleted")
	if NoteCompleted(items, s) {
		t.Error("a failed Job is noted as complete")
	}
	// A new leader finds that the Job has expired. It may have failed.
	wantFailure(t, check(&Judge{Since: since}, time.Minute)(items, &Snapshot{}).Failure, "", "before its result was read")

	completed := slices.Clone(items)
	s.Jobs[0].Status.Conditions[0].Type = batchv1.JobComplete
	if !NoteCompleted(completed, s) || NoteCompleted(completed, s) {
		t.Error("a Job's completion is not noted exactly once")
	}
	if v := check(&Judge{Since: since}, time.Minute)(completed, &Snapshot{}); !v.Ready {
		t.Errorf("a Job that completed and expired: %+v", v)
	}

	s.Jobs[0].Status.Conditions = nil
	judge := &Judge{Since: since}
	check(judge, time.Hour)(items, s)
	wantFailure(t, check(judge, time.Hour+time.Second)(items, &Snapshot{}).Failure, "", "was deleted")
}

// https://github.com/basecamp/kamal/issues/1041: a timeout without a cause.
func TestSuspectIsNotTheWorkloadThatOnlyWaits(t *testing.T) {
	gated := corev1.Pod{ObjectMeta: meta("gated", "new"), Spec: corev1.PodSpec{SchedulingGates: []corev1.PodSchedulingGate{{Name: "shoal.io/after"}}}}
	items, s := web(gated, running("db", "", false, 0))
	v := check(&Judge{Since: since}, 0)(append(items, item("v1", "Pod", "db")), s)
	wantFailure(t, v.Suspect, "db", "container main of pod db is running but not ready")
	if len(v.Waiting) != 2 {
		t.Errorf("waiting for %q", v.Waiting)
	}
}

func TestACompletedJobMayBeReplaced(t *testing.T) {
	job, judge := item("batch/v1", "Job", "migrate"), &Judge{Since: since}
	job.Done = true
	if v := check(judge, 0)(record.Inventory{job}, &Snapshot{}); v.Ready || v.Failure != nil {
		t.Errorf("between its deletion and its creation: %+v", v)
	}
	if v := check(judge, Stable)(record.Inventory{job}, &Snapshot{}); v.Failure == nil {
		t.Errorf("if it stays away: %+v", v)
	}
}

// standby is a Compose replica without a health check that does not listen yet.
func standby(name string) corev1.Pod {
	pod := running(name, "new", false, 0)
	pod.Labels = map[string]string{composepod.ServiceLabel: "web"}
	pod.Spec.Containers = []corev1.Container{{Name: "main"}}
	pod.Status.ContainerStatuses[0].Started = new(true)
	return pod
}

func TestWaitForAPortIsNamedAndCounted(t *testing.T) {
	probed := standby("probed")
	probed.Spec.Containers[0].ReadinessProbe = &corev1.Probe{}
	j := &Judge{Since: since}
	for _, step := range []struct {
		second, want int
		pod          corev1.Pod
		named        bool
	}{
		{0, 0, probed, false},
		{10, 0, standby("first"), true},
		{40, 30, standby("first"), true},
		{70, 60, running("first", "new", true, 0), false},
		{80, 60, standby("frozen"), true},
		{140, 120, standby("frozen"), true},
		{500, 120, standby("frozen"), true}, // no pod extends the timeout by more than the limit
	} {
		v := check(j, time.Duration(step.second)*time.Second)(web(step.pod))
		named := strings.Contains(strings.Join(v.Waiting, ""), "waits up to 1m0s for container main to listen on a TCP port")
		if v.PortWait != time.Duration(step.want)*time.Second || named != step.named {
			t.Errorf("after %d s: waited %s, want %d s; waiting for %q", step.second, v.PortWait, step.want, v.Waiting)
		}
	}
}

// A release replaces a broken pod from before it, but that would run a finished service again.
func TestServiceThatHasExitedIsNotRestarted(t *testing.T) {
	pod := running("seed", "new", false, 0)
	pod.CreationTimestamp = metav1.NewTime(since.Add(-time.Hour))
	pod.Annotations = map[string]string{annotations.OnExit: annotations.ExitStops}
	pod.Spec = corev1.PodSpec{RestartPolicy: corev1.RestartPolicyAlways, Containers: []corev1.Container{{Name: "main"}}}
	pod.Status.ContainerStatuses[0].State = corev1.ContainerState{Terminated: &corev1.ContainerStateTerminated{}}
	if v := check(&Judge{Since: since}, 0)(web(pod)); len(v.Restart) != 1 {
		t.Errorf("the pod of a manifest may have lacked its configuration: %+v", v)
	}
	pod.Labels = map[string]string{composepod.ServiceLabel: "seed"}
	if v := check(&Judge{Since: since}, 0)(web(pod)); len(v.Restart) != 0 || v.Ready {
		t.Errorf("the verdict is %+v", v)
	}
}
