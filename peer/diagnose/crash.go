package diagnose

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"shoal/internal/rules/annotations"
	"shoal/internal/rules/exits"
	"shoal/internal/rules/filleddisk"
	"shoal/peer/health/alerts"
	"shoal/placement"
	"shoal/runtime/plan"
)

// failure diagnoses a pod in the phase Failed.
func failure(pod *corev1.Pod) diagnosis {
	d := diagnosis{stage: started, sign: Fails, reason: "has failed", word: cmp.Or(pod.Status.Reason, "Error"), detail: sentence(pod.Status.Message)}
	if pod.Status.Reason == "Evicted" {
		d.reason, d.step = "was evicted", "Raise the request or limit that the message names, or free that resource on the node."
	}
	if filleddisk.Of(pod) != nil {
		d.step = filledDiskStep
	}
	for _, s := range statuses(pod) {
		if end := s.State.Terminated; end != nil && end.ExitCode != 0 && pod.Status.Reason == "" {
			d.reason, d.crash = "has failed: "+alerts.Ending(pod, s.Name, end), &Crash{Container: s.Name}
			d.detail, d.step = sentence(end.Message), "Read the log: "+logsOf(pod, s.Name)
			explainExit(&d, s.Name, end)
		}
	}
	return d
}

// exited diagnoses a pod with a container that annotations.OnExit keeps from being restarted.
func exited(pod *corev1.Pod) diagnosis {
	if placement.Ready(pod) {
		return diagnosis{stage: arrived, sign: Done, reason: "has completed, and is not restarted", word: "Completed"}
	}
	d := diagnosis{
		stage: started, sign: Fails, reason: "has exited with code 0, and is not restarted", word: "Completed",
		step: fmt.Sprintf("Start it again: peer delete -n %s pod/%s", pod.Namespace, pod.Name),
	}
	if exits.WasInterrupted(pod) {
		d.reason, d.word = "was interrupted, and is not restarted", "Interrupted"
		d.detail = `It was stopped or lost with its node, and has restart: "no". It may have done any part of its work.`
		return d
	}
	for _, s := range pod.Status.ContainerStatuses {
		if end := s.State.Terminated; annotations.Exited(pod, &s) && end.ExitCode != 0 {
			d.reason = "has failed, and is not restarted: " + alerts.Ending(pod, s.Name, end)
			d.word = "Error"
			d.detail = sentence(end.Message)
			d.crash = &Crash{Container: s.Name}
			explainExit(&d, s.Name, end)
		}
	}
	return d
}

// crash diagnoses a container that is restarted again and again.
func (p *Snapshot) crash(pod *corev1.Pod, s *corev1.ContainerStatus, end *corev1.ContainerStateTerminated) diagnosis {
	d := diagnosis{
		stage: started, sign: Fails, reason: "crashes: " + alerts.Ending(pod, s.Name, end), word: "CrashLoopBackOff",
		crash: &Crash{Container: s.Name, Previous: s.State.Terminated == nil},
		step:  "Read the log: " + logsOf(pod, s.Name) + " --previous",
	}
	restarts := fmt.Sprintf("Container %s has had %s.", s.Name, count(int(s.RestartCount), "restart"))
	d.detail = sentences(restarts, sentence(end.Message))
	ran := end.FinishedAt.Sub(end.StartedAt.Time)
	// The container has outlived its last run by far: whatever it waited for has probably arrived.
	d.passing = placement.Ready(pod) && s.State.Running != nil && p.At.Sub(s.State.Running.StartedAt.Time) > 2*ran+settle
	probe, failed := p.killedByProbe(pod, s.Name, end)
	hook := p.lastEvent(pod.UID, "FailedPostStartHook")
	switch {
	case failed != nil:
		d.reason, d.code = "is restarted by its "+strings.ToLower(probe)+" probe", probe+"ProbeFailed"
		d.detail = sentences(sentence(failed.Message), restarts)
		d.step = probeStep(failed,
			"Correct the probe's port, path or command. If the application starts slowly, allow more time with a startupProbe.")
	case hook != nil && end.Reason != oomKilled && killed(end):
		d.reason, d.code, d.detail = "is restarted because its postStart hook fails", hook.Reason, sentences(sentence(hook.Message), restarts)
		d.step = "Correct lifecycle.postStart of container " + s.Name + "."
	case end.ExitCode == 0:
		d.reason = "exits with code 0 and is restarted"
		d.step = "Keep the main process in the foreground. For a task that finishes, use a Job."
	default:
		explainExit(&d, s.Name, end)
	}
	return d
}

const oomKilled = "OOMKilled"

// killed reports whether an exit code can be the result of SIGTERM or SIGKILL.
func killed(end *corev1.ContainerStateTerminated) bool {
	return end.ExitCode == 0 || end.ExitCode == 128+9 || end.ExitCode == 128+15
}

// explainExit adds what is known about the common ways to terminate.
func explainExit(d *diagnosis, container string, end *corev1.ContainerStateTerminated) {
	d.exitCode = end.ExitCode
	switch {
	case end.Reason == oomKilled:
		d.code, d.step = oomKilled, "Raise resources.limits.memory of container "+container+", or reduce its memory use."
	case end.Reason == "StartError" || end.Reason == "ContainerCannotRun":
		d.code, d.step, d.crash = end.Reason, "Correct the command, args or mounts of container "+container+".", nil
	case end.ExitCode == 126:
		d.detail = sentences(d.detail, "A shell exits with 126 if a command is not executable.")
	case end.ExitCode == 127:
		d.detail = sentences(d.detail, "A shell exits with 127 if a command is not found.")
	}
}

// probeStep is the step for a probe's failure. The probe is not at fault if the node has found a loopback listener.
func probeStep(failed *corev1.Event, otherwise string) string {
	if strings.Contains(failed.Message, plan.LoopbackOnly) {
		return "Make the process listen on 0.0.0.0 instead of localhost."
	}
	return otherwise
}

// killedByProbe finds the probe that ended a container's last run. The status does not record that, so the run must have been long enough
// for the probe to reach its failure threshold, and a failure must be on record. Events are rate-limited: an older failure counts too, if
// the exit code fits a kill.
func (p *Snapshot) killedByProbe(pod *corev1.Pod, container string, end *corev1.ContainerStateTerminated) (string, *corev1.Event) {
	name, failed := p.failedProbe(pod, container, "Liveness", "Startup")
	c := containerOf(pod, container)
	probe := map[string]*corev1.Probe{"Liveness": c.LivenessProbe, "Startup": c.StartupProbe}[name]
	if probe == nil || end.Reason == oomKilled {
		return "", nil
	}
	needs := seconds(probe.InitialDelaySeconds) + seconds(probe.PeriodSeconds)*time.Duration(probe.FailureThreshold-1)
	if end.FinishedAt.Sub(end.StartedAt.Time) < needs-time.Second || timeOf(failed).Before(end.StartedAt.Time) && !killed(end) {
		return "", nil
	}
	return name, failed
}

// failedProbe finds the latest failure of one of the named probes of a container.
func (p *Snapshot) failedProbe(pod *corev1.Pod, container string, probes ...string) (string, *corev1.Event) {
	for _, e := range slices.Backward(p.indexed().warned[pod.UID]) {
		if path := e.InvolvedObject.FieldPath; e.Reason != "Unhealthy" || path != "" && !strings.HasSuffix(path, "{"+container+"}") {
			continue
		}
		for _, probe := range probes {
			if strings.Contains(e.Message, probe+" probe ") {
				return probe, e
			}
		}
	}
	return "", nil
}

// serves reports whether a pod is ready on a reachable node, and stays up long enough to be useful.
func (p *Snapshot) serves(pod *corev1.Pod, d diagnosis) bool {
	if !placement.Active(pod) || !placement.Ready(pod) || d.sign == Away || d.sign == Done {
		return false
	}
	if d.sign != Fails || d.passing {
		return true
	}
	_, end := alerts.Crashing(pod, p.At)
	return end == nil || end.FinishedAt.Sub(end.StartedAt.Time) > 2*startupGrace
}
