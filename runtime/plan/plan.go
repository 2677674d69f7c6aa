package plan

import (
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"shoal/internal/rules/composepod"
	"shoal/runtime/engine"
)

// Plan is the pure core of the node agent. From a pod and its observed state it returns the actions to execute, the status to report, the probes to
// run, and the time of the next sync. It handles every state, including one left by a crashed agent. It also converges: if the caller executes the
// actions and passes the Record back, Plan eventually returns no actions.
//
// The rules are those of https://kubernetes.io/docs/concepts/workloads/pods/pod-lifecycle/ and .../init-containers, .../sidecar-containers.
func Plan(pod *corev1.Pod, state PodState, now time.Time) Decision {
	p := &planner{pod: pod, state: &state, now: now, latest: Latest(state.Containers), waiting: map[string]*corev1.ContainerStateWaiting{}}
	p.out.Record = state.Record
	p.rec = &p.out.Record
	p.rec.Backoffs = cloneMap(state.Record.Backoffs)
	p.rec.BackoffNoted = cloneMap(state.Record.BackoffNoted)

	refused := p.rejected()
	p.checkLaunch()
	p.checkDeadline()
	switch {
	case p.planFreeze():
	case p.shouldTerminate():
		p.terminate()
	case refused: // and not yet bound, so nothing is prepared
	case state.NeedsAdmission:
		p.try(Action{Key: Key{Verb: AdmitPod}})
	case !state.Bound:
		p.prepare()
	case state.Fenced:
		p.stopAll(now.Add(state.FenceGrace), "fenced: this node lost its lease")
	case state.SandboxDead:
		p.removeDeadSandbox()
	case p.syncContainers():
		p.out.Actions = nil // a finished pod starts nothing
		p.out.Probes = nil
		p.waiting = nil
		p.rec.Backoffs = cloneMap(state.Record.Backoffs)
		p.terminate()
	default:
		p.prepare()
		p.markImageChange()
	}
	if !p.terminating {
		p.removeOld()
	}
	p.recordStops()
	p.recordInterruptions()
	p.rec.Status = p.status()
	p.out.Status = p.rec.Status
	return p.out
}

// checkDeadline fails a pod that is evicted or has exceeded its activeDeadlineSeconds.
func (p *planner) checkDeadline() {
	if p.state.Evicted != nil && p.rec.End == nil {
		p.fail(p.state.Evicted, corev1.EventTypeWarning)
	}
	limit := p.pod.Spec.ActiveDeadlineSeconds
	start := p.startTime()
	if limit == nil || p.rec.End != nil || !p.state.Bound || Terminal(p.rec.Status.Phase) {
		return
	}
	if at := start.Add(time.Duration(*limit) * time.Second); p.now.Before(at) {
		p.wake(at)
		return
	}
	p.fail(&End{Reason: "DeadlineExceeded", Message: "Pod was active on the node longer than the specified deadline"}, corev1.EventTypeNormal)
}

// shouldTerminate reports whether the pod's containers must stop for good.
func (p *planner) shouldTerminate() bool {
	return p.pod.DeletionTimestamp != nil || p.state.Removed || p.rec.End != nil || Terminal(p.rec.Status.Phase) || Terminal(p.pod.Status.Phase) ||
		p.outlivedSandbox()
}

// prepare creates what all containers need. The sandbox and then its network, the volumes, and the images are prepared concurrently.
func (p *planner) prepare() {
	if p.state.Sandbox == nil && !p.anyRunning() {
		p.try(Action{Key: Key{Verb: CreateSandbox}})
	}
	if p.state.Sandbox != nil && !p.networked() {
		p.try(Action{Key: Key{Verb: AttachNetwork}})
	}
	if !p.state.Volumes && p.state.Bound && (p.state.Sandbox != nil || !hasImageVolume(p.pod)) {
		p.try(Action{Key: Key{Verb: PrepareVolumes}})
	}
	for _, c := range allContainers(p.pod) {
		if cur := p.latest[c.Name]; cur == nil || cur.Status == engine.StatusCreated {
			p.image(c, time.Time{})
		}
	}
}

// removeDeadSandbox stops the remaining containers, and removes the sandbox. The pod then restarts with its init containers, as after a reboot.
func (p *planner) removeDeadSandbox() {
	if p.anyRunning() {
		p.stopAll(p.now.Add(graceOf(p.pod, nil)), "the pod's sandbox has exited")
	} else if !p.busy() {
		p.try(Action{Key: Key{Verb: RemoveSandbox}})
	}
}

// hasImageVolume reports whether the pod has an image volume, which is mounted in the pod's sandbox.
func hasImageVolume(pod *corev1.Pod) bool {
	return slices.ContainsFunc(pod.Spec.Volumes, func(v corev1.Volume) bool { return v.Image != nil })
}

// syncContainers plans the init, regular and ephemeral containers. It returns true once the pod has nothing more to run.
func (p *planner) syncContainers() (finished bool) {
	if p.state.Sandbox == nil && p.anyRunning() {
		// The sandbox was removed while containers run, which cannot be repaired. They are stopped, and restart in a new sandbox.
		p.stopAll(p.now.Add(graceOf(p.pod, nil)), "the pod's sandbox is gone")
		return false
	}
	p.resize()
	// Ephemeral containers do not wait for init containers: a user may be debugging why the pod does not initialize.
	for i := range p.pod.Spec.EphemeralContainers {
		c := corev1.Container(p.pod.Spec.EphemeralContainers[i].EphemeralContainerCommon)
		p.syncContainer(&c, func(*corev1.Pod, *corev1.Container, int) bool { return false })
	}
	if p.restartAll() {
		return false
	}
	switch p.initContainers() {
	case initFailed:
		return true
	case initPending:
		return false
	}
	finished = true
	for i := range p.pod.Spec.Containers {
		c := &p.pod.Spec.Containers[i]
		finished = p.syncContainer(c, shouldRestart) && finished
	}
	return finished
}

// initProgress is the state of a pod's initialization.
type initProgress int

const (
	initPending initProgress = iota
	initDone
	initFailed // and is not retried
)

// initContainers runs the init containers in order. A sidecar keeps running, and the next container follows once the sidecar has started.
func (p *planner) initContainers() initProgress {
	initialized := p.regularRan()
	for i := range p.pod.Spec.InitContainers {
		c := &p.pod.Spec.InitContainers[i]
		cur := p.latest[c.Name]
		if Restartable(c) {
			p.syncContainer(c, shouldRestart)
			if !initialized && !p.state.started(c, cur) {
				return initPending
			}
			continue
		}
		if initialized {
			continue
		}
		if cur != nil && cur.Status == engine.StatusExited && p.stale(cur) {
			p.start(c, cur.Attempt+1, cur.FinishedAt)
			return initPending
		}
		if !p.syncContainer(c, initShouldRestart) {
			return initPending
		}
		if code, gone := p.goneExit(c.Name); cur != nil && cur.ExitCode != 0 || cur == nil && gone && code != 0 {
			return initFailed
		}
	}
	return initDone
}

// regularRan reports whether a regular container has started in the current sandbox, which means that initialization is complete.
func (p *planner) regularRan() bool {
	for i := range p.pod.Spec.Containers {
		name := p.pod.Spec.Containers[i].Name
		if cur := p.latest[name]; cur != nil && cur.Status != engine.StatusCreated && !p.stale(cur) {
			return true
		}
	}
	return false
}

// syncContainer plans one container, and reports whether it has exited for good.
func (p *planner) syncContainer(c *corev1.Container, restart func(*corev1.Pod, *corev1.Container, int) bool) (finished bool) {
	cur := p.latest[c.Name]
	if p.staysExited(c, cur) {
		return false // the pod does not finish, or its workload would replace it
	}
	if cur == nil {
		if code, lost := p.goneExit(c.Name); lost && !restart(p.pod, c, code) {
			return true
		}
		p.start(c, p.firstAttempt(c.Name), time.Time{})
		return false
	}
	switch {
	case cur.Status == engine.StatusCreated:
		p.start(c, cur.Attempt, time.Time{})
	case cur.Status == engine.StatusRunning:
		p.syncRunning(c, cur)
	case !restart(p.pod, c, cur.ExitCode) && !p.mustRestart(c) && !p.predatesRestartAll(cur):
		return true
	default:
		p.restart(c, cur)
	}
	return false
}

// goneExit returns the exit code of a container that ran and no longer exists. One that was last seen running counts as killed.
func (p *planner) goneExit(name string) (code int, gone bool) {
	old := p.oldStatus(name)
	switch {
	case old == nil:
		return 0, false
	case old.State.Running != nil:
		return exitUnknown, true
	case old.State.Terminated == nil, int(old.RestartCount) < p.rec.From[name]:
		return 0, false
	case p.state.Sandbox != nil && old.State.Terminated.FinishedAt.Time.Before(p.state.Sandbox.CreatedAt.Truncate(time.Second)) &&
		isInit(p.pod, name):
		return 0, false // it ran in an earlier sandbox, and initialization starts over
	}
	return int(old.State.Terminated.ExitCode), true
}

// firstAttempt returns the next attempt of a container that does not exist: 0, or what follows from its last reported status.
func (p *planner) firstAttempt(name string) int {
	if old := p.oldStatus(name); old != nil && (old.State.Terminated != nil || old.State.Running != nil) {
		return int(old.RestartCount) + 1
	} else if old != nil {
		return int(old.RestartCount)
	}
	return 0
}

// restart starts the next attempt of an exited container, after its back-off.
func (p *planner) restart(c *corev1.Container, cur *engine.ContainerState) {
	b := p.rec.Backoffs[c.Name]
	if cur.Image != c.Image {
		b = Backoff{} // the failures were those of another image
	}
	if p.wasInterrupted(cur) {
		delete(p.rec.Backoffs, c.Name)
		p.start(c, cur.Attempt+1, cur.FinishedAt)
		return
	}
	if at := b.wait(cur.FinishedAt); p.now.Before(at) && !p.stale(cur) {
		p.wake(at)
		p.waiting[c.Name] = &corev1.ContainerStateWaiting{
			Reason:  "CrashLoopBackOff",
			Message: fmt.Sprintf("back-off %s restarting failed container=%s pod=%s", b.Delay, c.Name, PodText(p.pod)),
		}
		p.eventOnce(c.Name, cur.Attempt, FieldPath(p.pod, c.Name), corev1.EventTypeWarning, "BackOff",
			fmt.Sprintf("Back-off restarting failed container %s in pod %s", c.Name, PodText(p.pod)))
		return
	}
	if p.start(c, cur.Attempt+1, cur.FinishedAt) && !b.Since.After(cur.FinishedAt) && !p.predatesRestartAll(cur) {
		p.rec.Backoffs[c.Name] = b.next(cur.FinishedAt, p.now)
	}
}

// start starts an attempt once its prerequisites are met, and otherwise sets the waiting reason. lastExit is when the previous attempt exited.
func (p *planner) start(c *corev1.Container, attempt int, lastExit time.Time) bool {
	image, have := p.image(c, lastExit)
	if why := p.imageWaiting(c); !have && why != nil {
		p.waiting[c.Name] = why
	}
	if why := p.state.VolumeInUse; why != "" {
		p.waiting[c.Name] = &corev1.ContainerStateWaiting{Reason: composepod.ReasonVolumeInUse, Message: why}
		return false
	}
	if !have || p.state.Sandbox == nil || !p.networked() || !p.state.Volumes || p.state.Held {
		return false
	}
	key := Key{Verb: StartContainer, Subject: c.Name}
	if f, failed := p.state.Failures[key]; failed {
		p.waiting[c.Name] = &corev1.ContainerStateWaiting{Reason: f.Reason, Message: f.Message}
	}
	return p.try(Action{Key: key, Container: c.Name, Attempt: attempt, Image: image, Allocation: p.rec.Allocated})
}

// syncRunning plans a running container's postStart hook and probes, and stops the container if it must be restarted.
func (p *planner) syncRunning(c *corev1.Container, cur *engine.ContainerState) {
	if p.state.InFlight[Key{Verb: StopContainer, Subject: cur.ID}] {
		return
	}
	results := p.state.Probes[cur.ID]
	hook := Key{Verb: RunPostStart, Subject: cur.ID}
	_, hookFailed := p.state.Failures[hook]
	switch {
	case cur.Image != c.Image:
		p.stop(c, cur, graceOf(p.pod, nil), fmt.Sprintf("Container %s definition changed, will be restarted", c.Name))
	case hookFailed:
		p.stop(c, cur, graceOf(p.pod, nil), "FailedPostStartHook")
	case results.Startup == ProbeFailure:
		p.stop(c, cur, graceOf(p.pod, c.StartupProbe), fmt.Sprintf("Container %s failed startup probe, will be restarted", c.Name))
	case results.Liveness == ProbeFailure:
		p.stop(c, cur, graceOf(p.pod, c.LivenessProbe), fmt.Sprintf("Container %s failed liveness probe, will be restarted", c.Name))
	case !p.state.hooked(c, cur):
		p.try(Action{Key: hook, Container: c.Name, ID: cur.ID})
	default:
		p.probe(c, cur)
	}
}

// probe lists the probes of a running container: first only the startup probe, then liveness and readiness.
func (p *planner) probe(c *corev1.Container, cur *engine.ContainerState) {
	add := func(kind ProbeKind) {
		p.out.Probes = append(p.out.Probes, ProbeTarget{Container: c.Name, ContainerID: cur.ID, Kind: kind, StartedAt: cur.StartedAt})
	}
	if composepod.ReportsListening(p.pod) && c.Name == p.pod.Spec.Containers[0].Name && !p.hasListened() {
		add(ListenProbe)
	}
	if !p.state.started(c, cur) {
		add(StartupProbe)
		return
	}
	if c.LivenessProbe != nil && !p.terminating {
		add(LivenessProbe)
	}
	if c.ReadinessProbe != nil {
		add(ReadinessProbe)
	}
	if p.state.awaitsPort(cur) {
		add(PortProbe)
	}
}

// removeOld removes the containers that a later attempt has replaced. Their termination state is already in the status.
func (p *planner) removeOld() {
	for i := range p.state.Containers {
		c := &p.state.Containers[i]
		newest := p.latest[c.Name]
		if c.Attempt < newest.Attempt && newest.Status != engine.StatusCreated {
			p.try(Action{Key: Key{Verb: RemoveContainer, Subject: c.ID}, Container: c.Name, ID: c.ID})
		}
	}
}
