// Package health decides whether the workloads of a release are ready or have failed. It is pure.
package health

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"

	"shoal/internal/rules/annotations"
	"shoal/internal/rules/composepod"
	"shoal/internal/rules/exits"
	"shoal/internal/rules/probing"
	"shoal/internal/rules/rollout"
	"shoal/peer/wire/releaseapi"
	"shoal/peer/wire/releaseapi/manifest"
	"shoal/peer/wire/releaseapi/record"
)

// Stable is how long every pod must be ready, without a restart, before a release is good. A pod without a probe is ready as soon as it starts.
const Stable = rollout.DefaultMinReadySeconds * time.Second

// Snapshot are the objects of a namespace. Owners must have been read before what they own.
type Snapshot struct {
	Deployments  []appsv1.Deployment
	StatefulSets []appsv1.StatefulSet
	DaemonSets   []appsv1.DaemonSet
	Jobs         []batchv1.Job
	ReplicaSets  []appsv1.ReplicaSet
	Pods         []corev1.Pod
	// Balancers are the LoadBalancer Services, and Refusals the events that say why one gets no address.
	Balancers []corev1.Service
	Refusals  []corev1.Event
	// ProbeFailures are the events with the reason Unhealthy.
	ProbeFailures []corev1.Event
	// Leaving are the objects that are pruned once the revision is good.
	Leaving record.Inventory
}

// Verdict is the result of one check.
type Verdict struct {
	// Ready is set if all workloads are ready and their pods are stable.
	Ready bool
	// Failure is set if a workload has failed.
	Failure *releaseapi.Failure
	// Waiting has a line for each workload that is not ready. Suspect is the one to blame for a timeout.
	Waiting []string
	Suspect *releaseapi.Failure
	// Serving are the workloads that have a ready pod from this revision, which has not restarted.
	Serving []releaseapi.Ref
	// Unstable is a workload that is ready, but not for long enough.
	Unstable *releaseapi.Failure
	// Restart are broken pods from before the release that would not be replaced, or only after a long back-off.
	Restart []*corev1.Pod
	// PortWait is for how long new Compose replicas have waited for their ports so far. It does not count toward the timeout: a standby replica
	// listens only when its predecessor has stopped, so it always waits until the limit.
	PortWait time.Duration
}

// Judge checks the workloads of one revision repeatedly. It measures durations itself, because the times in a pod's status come from the node.
type Judge struct {
	// Since is when the revision was applied.
	Since time.Time

	before, seen map[string]time.Time
	// survivors are the observations of the last check about ready pods that predate the revision.
	survivors map[string]time.Time
	// portWait is Verdict.PortWait. portAwaited is the time of the last check that saw such a wait, or zero if the last check saw none.
	portWait    time.Duration
	portAwaited time.Time
}

// lasted returns for how long all checks have made an observation.
func (j *Judge) lasted(observation string, now time.Time) time.Duration {
	first, known := j.before[observation]
	if !known {
		first = now
	}
	j.seen[observation] = first
	return now.Sub(first)
}

// ForRollback returns the judge of the revision's rollback, which was applied at since. A pod that predates the failed revision keeps the time
// for which it has been ready without a restart. The revision's own pods start again: the rollback may be about to replace them.
func (j *Judge) ForRollback(since time.Time) *Judge {
	return &Judge{Since: since, seen: j.survivors}
}

// watchSurvivors also covers the pods of earlier templates, to which a rollback returns.
func (j *Judge) watchSurvivors(s *Snapshot, now time.Time) {
	j.survivors = map[string]time.Time{}
	for i := range s.Pods {
		if pod := &s.Pods[i]; ready(pod) && j.predates(pod.CreationTimestamp.Time) {
			observation := readiness(pod)
			j.survivors[observation] = now.Add(-j.lasted(observation, now))
		}
	}
}

// readiness is the observation that a pod is ready. A restart makes it another observation.
func readiness(pod *corev1.Pod) string { return fmt.Sprint("ready ", pod.UID, " ", restarts(pod)) }

// serves reports whether a pod that the revision has created gets requests.
func (j *Judge) serves(pod *corev1.Pod) bool {
	return ready(pod) && restarts(pod) == 0 && pod.DeletionTimestamp == nil && !j.predates(pod.CreationTimestamp.Time)
}

// predates compares a time of the API, which has whole seconds, with the revision's.
func (j *Judge) predates(t time.Time) bool { return t.Before(j.Since.Truncate(time.Second)) }

// Check judges the workloads and LoadBalancer Services among the items.
func (j *Judge) Check(items record.Inventory, s *Snapshot, now time.Time) Verdict {
	j.before, j.seen = j.seen, map[string]time.Time{}
	j.watchSurvivors(s, now)
	v := Verdict{Ready: true}
	blocked := true // the suspect only waits for another workload
	awaitsPort := false
	for _, item := range items {
		if !manifest.IsWorkload(item.Key().GroupKind) {
			continue
		}
		w := j.workload(item, s, now)
		for _, pod := range w.stuck { // one without a problem may only be starting
			if _, found := rollout.PodProblem(pod); found || j.lasted("stuck "+string(pod.UID), now) >= rollout.StartErrorGrace {
				v.Restart = append(v.Restart, pod)
			}
		}
		awaitsPort = j.awaitsPort(w.pods, s, now) || awaitsPort
		failure, stable := j.checkPods(&w, &v, now)
		failure = cmp.Or(failure, j.hopeless(&w, s, now))
		v.Ready = v.Ready && stable && w.waiting == "" && w.failed == ""
		if !stable {
			v.Unstable = &releaseapi.Failure{Workload: w.ref, Message: fmt.Sprintf("its pods do not stay ready for %s", Stable)}
		}
		if failure == nil && w.failed != "" {
			failure, _ = blame(w, w.failed)
		}
		if failure == nil && !w.job && slices.ContainsFunc(w.pods, j.serves) {
			v.Serving = append(v.Serving, w.ref)
		}
		if failure != nil {
			v.Ready = false
			if v.Failure == nil {
				v.Failure = failure
			}
		} else if w.waiting != "" {
			suspect, gated := blame(w, w.waiting)
			v.Waiting = append(v.Waiting, fmt.Sprintf("%s: %s", w.ref, suspect.Message))
			if v.Suspect == nil || blocked && !gated {
				v.Suspect, blocked = suspect, gated
			}
		}
	}
	j.checkBalancers(items, s, &v, now)
	v.PortWait = j.countPortWait(awaitsPort, now)
	return v
}

// awaitsPort reports whether a pod waits for its port, to be ready or to get its first health check. It believes that only up to the node's
// limit, because a frozen pod looks the same.
func (j *Judge) awaitsPort(pods []*corev1.Pod, s *Snapshot, now time.Time) (found bool) {
	for _, pod := range pods {
		checked := slices.ContainsFunc(s.ProbeFailures, func(e corev1.Event) bool { return e.InvolvedObject.UID == pod.UID })
		for i := range pod.Status.ContainerStatuses {
			limit, waits := probing.FirstCheck(pod, &pod.Status.ContainerStatuses[i])
			if waits = waits && !checked; !waits {
				limit, waits = composepod.ListenLimit, composepod.AwaitsPort(pod, &pod.Status.ContainerStatuses[i])
			}
			if pod.DeletionTimestamp == nil && waits {
				found = j.lasted("port "+string(pod.UID), now) < limit || found
			}
		}
	}
	return found
}

// countPortWait adds the time since the last check if that check saw a wait, and returns the sum.
func (j *Judge) countPortWait(waits bool, now time.Time) time.Duration {
	if !j.portAwaited.IsZero() {
		j.portWait += min(now.Sub(j.portAwaited), composepod.ListenLimit)
	}
	j.portAwaited = time.Time{}
	if waits {
		j.portAwaited = now
	}
	return j.portWait
}

// checkPods applies the rules for rollouts to the pods of a workload's current template.
func (j *Judge) checkPods(w *workload, v *Verdict, now time.Time) (failure *releaseapi.Failure, stable bool) {
	stable = true
	for _, pod := range w.pods {
		if finished(pod) || pod.DeletionTimestamp != nil {
			continue
		}
		problem, found := rollout.PodProblem(pod)
		old := j.predates(pod.CreationTimestamp.Time)
		switch {
		case !found, problem.Fatal && w.job: // a Job has its own limit
		case problem.Fatal && old && w.replaces && !staysExited(pod):
			v.Restart = append(v.Restart, pod)
		case problem.Fatal && !old, j.lasted("problem "+string(pod.UID), now) >= rollout.StartErrorGrace:
			failure = &releaseapi.Failure{Workload: w.ref, Message: problem.Cause, Pod: problem.Pod, Container: problem.Container}
		}
		switch {
		case w.job:
		case !ready(pod):
			if w.waiting == "" {
				w.waiting = "not all pods are ready"
			}
		case j.lasted(readiness(pod), now) < Stable:
			stable = false
		}
	}
	return failure, stable
}

// staysExited reports whether a pod is a Compose service's, and has exited for good. Whatever could repair it also changes its template.
func staysExited(pod *corev1.Pod) bool {
	return pod.Labels[composepod.ServiceLabel] != "" && annotations.HasExited(pod)
}

// blame adds what is wrong with the workload's newest unready pod. gated is set if that pod only waits for a dependency.
func blame(w workload, message string) (failure *releaseapi.Failure, gated bool) {
	failure = &releaseapi.Failure{Workload: w.ref, Message: message}
	var pod *corev1.Pod
	for _, p := range w.pods {
		if !ready(p) && p.Status.Phase != corev1.PodSucceeded && (pod == nil || pod.CreationTimestamp.Before(&p.CreationTimestamp)) {
			pod = p
		}
	}
	if pod == nil {
		return failure, false
	}
	container, detail := explain(pod)
	failure.Message += "; " + detail
	if container != "" {
		failure.Pod, failure.Container = pod.Name, container
	}
	return failure, len(pod.Spec.SchedulingGates) > 0 && !exits.IsTombstone(pod)
}

// workloadKind is the start of "deployment/db".
var workloadKind = regexp.MustCompile(`\w+/`)

func explain(pod *corev1.Pod) (container, detail string) {
	if problem, found := rollout.PodProblem(pod); found {
		return problem.Container, problem.Cause
	}
	for _, c := range pod.Status.Conditions {
		if c.Type == corev1.PodScheduled && len(pod.Spec.SchedulingGates) > 0 && strings.HasPrefix(c.Message, "waits for ") {
			if pod.Labels[composepod.ServiceLabel] != "" {
				return "", "it " + workloadKind.ReplaceAllString(c.Message, "")
			}
			return "", "pod " + pod.Name + " " + c.Message
		}
	}
	if len(pod.Spec.SchedulingGates) > 0 && pod.Labels[composepod.ServiceLabel] != "" {
		return "", "it waits for the services in its depends_on"
	}
	if len(pod.Spec.SchedulingGates) > 0 {
		return "", fmt.Sprintf("pod %s waits at the scheduling gate %s", pod.Name, pod.Spec.SchedulingGates[0].Name)
	}
	for _, c := range pod.Status.Conditions {
		if c.Type == corev1.PodScheduled && c.Status == corev1.ConditionFalse {
			return "", fmt.Sprintf("pod %s cannot be scheduled: %s", pod.Name, c.Message)
		}
		if c.Type == corev1.PodReady && c.Reason == "NodeNotReady" {
			return "", fmt.Sprintf("pod %s is on the node %s, which is not ready", pod.Name, pod.Spec.NodeName)
		}
	}
	for _, c := range statuses(pod) {
		exit := c.State.Terminated
		if exit == nil && c.State.Waiting != nil {
			exit = c.LastTerminationState.Terminated
		}
		switch {
		case c.Ready, c.State.Terminated != nil && exit.ExitCode == 0:
		case exit != nil:
			return c.Name, fmt.Sprintf("container %s of pod %s exited with code %d", c.Name, pod.Name, exit.ExitCode)
		case composepod.AwaitsPort(pod, &c):
			return c.Name, fmt.Sprintf("pod %s waits up to %s for container %s to listen on a TCP port; a healthcheck replaces this wait",
				pod.Name, composepod.ListenLimit, c.Name)
		case c.State.Running != nil:
			return c.Name, fmt.Sprintf("container %s of pod %s is running but not ready", c.Name, pod.Name)
		}
	}
	return "", fmt.Sprintf("pod %s is %s", pod.Name, pod.Status.Phase)
}

func statuses(pod *corev1.Pod) []corev1.ContainerStatus {
	return append(append([]corev1.ContainerStatus{}, pod.Status.InitContainerStatuses...), pod.Status.ContainerStatuses...)
}

func restarts(pod *corev1.Pod) (n int32) {
	for _, c := range statuses(pod) {
		n += c.RestartCount
	}
	return n
}

func ready(pod *corev1.Pod) bool {
	for _, c := range pod.Status.Conditions {
		if c.Type == corev1.PodReady {
			return c.Status == corev1.ConditionTrue
		}
	}
	return false
}

func finished(pod *corev1.Pod) bool {
	return pod.Status.Phase == corev1.PodSucceeded || pod.Status.Phase == corev1.PodFailed
}
