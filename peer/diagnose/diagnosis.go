package diagnose

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"regexp"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	resourcehelper "k8s.io/component-helpers/resource"
	"k8s.io/utils/ptr"

	"shoal/internal/rules/annotations"
	"shoal/internal/rules/composepod"
	"shoal/internal/rules/exits"
	"shoal/internal/rules/guest"
	"shoal/internal/rules/probing"
	"shoal/peer/health/alerts"
	"shoal/peer/wire/releaseapi"
	"shoal/placement"
	"shoal/placement/schedule"
)

// Stage is a step of a pod's startup.
type Stage int

// The stages, in order.
const (
	wanted Stage = iota
	placed
	volumes
	image
	started
	ready
	arrived
)

var stageNames = []string{"Wanted", "Placed", "Volumes", "Image", "Started", "Ready"}

// diagnosis is the state of one pod, derived from its status and its warning events.
type diagnosis struct {
	stage Stage // where the pod is stuck
	sign  Severity
	// reason is a predicate that follows the name of the pod or its workload: "crashes: exit code 1". detail and step are sentences.
	reason, detail, step string
	// word is the STATUS column of kubectl. code is a more exact reason, if there is one.
	word, code string
	// fix is the object to change. Zero means the pod's workload.
	fix Ref
	// crash names the container whose log explains the failure.
	crash *Crash
	// passing marks a state that is still within its grace period.
	passing bool
	// slow marks a state that healthy pods go through too, and that is a problem only if it lasts.
	slow bool
	// exitCode is that of a container that has ended. port and program are the causes of a probe's failure, and hopeless says that it will last.
	exitCode int32
	port     *portFault
	program  string
	hopeless bool
}

// Grace periods.
const (
	// settle lets the other objects of the same `kubectl apply` arrive.
	settle = 10 * time.Second
	// startupGrace is how long a pod may take to become ready, in addition to the delays of its probes.
	startupGrace = time.Minute
	// rolloutGrace replaces startupGrace while other pods of the workload serve.
	rolloutGrace = 5 * time.Minute
)

func (p *Snapshot) diagnose(pod *corev1.Pod) diagnosis {
	return p.composeDiagnosis(pod, p.diagnosePod(pod))
}

func (p *Snapshot) diagnosePod(pod *corev1.Pod) diagnosis {
	switch node := pod.Spec.NodeName; {
	case exits.IsTombstone(pod) && exits.IsFinal(pod):
		return exited(pod)
	case pod.DeletionTimestamp != nil && placement.Finished(pod): // its containers were stopped for the deletion
		return p.terminating(pod)
	case pod.Status.Phase == corev1.PodSucceeded:
		return diagnosis{stage: arrived, sign: Done, reason: "has completed", word: "Completed"}
	case pod.Status.Phase == corev1.PodFailed:
		return failure(pod)
	case p.unreachable(node):
		if verdict, shown := p.healthOf(node); shown {
			return diagnosis{
				stage: ready, sign: Away, reason: "is on the failed node " + node, word: "Unknown", code: "NodeUnreachable",
				detail: "The node " + verdict.Predicate() + ".", step: verdict.Cause.Fix(), fix: Ref{Kind: kindNode, Name: node},
			}
		}
		return diagnosis{
			stage: ready, sign: Away, reason: "is on the unreachable node " + node, word: "Unknown", code: "NodeUnreachable",
			detail: "The state of the pod is unknown.", step: alerts.Unreachable(node).Step, fix: Ref{Kind: kindNode, Name: node},
		}
	case pod.DeletionTimestamp != nil:
		return p.terminating(pod)
	case node == "":
		return p.unscheduled(pod)
	}
	if d, paused := pausedForDiskSpace(pod); paused {
		return d
	}
	if d, blocked := p.blocked(pod); blocked {
		return d
	}
	if crashed, end := alerts.Crashing(pod, p.At); crashed != nil {
		return p.crash(pod, crashed, end)
	}
	if annotations.HasExited(pod) {
		return exited(pod)
	}
	if placement.Ready(pod) {
		return diagnosis{stage: arrived, sign: Well, reason: "runs on " + pod.Spec.NodeName + " and is ready", word: "Running"}
	}
	return p.starting(pod)
}

func statuses(pod *corev1.Pod) []corev1.ContainerStatus {
	if len(pod.Status.InitContainerStatuses) == 0 {
		return pod.Status.ContainerStatuses
	}
	return slices.Concat(pod.Status.InitContainerStatuses, pod.Status.ContainerStatuses)
}

func containerOf(pod *corev1.Pod, name string) corev1.Container {
	for _, c := range slices.Concat(pod.Spec.InitContainers, pod.Spec.Containers) {
		if c.Name == name {
			return c
		}
	}
	return corev1.Container{}
}

func logsOf(pod *corev1.Pod, container string) string {
	return fmt.Sprintf("peer logs -n %s %s -c %s", pod.Namespace, pod.Name, container)
}

// unreadySince is when the pod was last ready, or created.
func unreadySince(pod *corev1.Pod) time.Time {
	if c := placement.PodCondition(pod, corev1.PodReady); c != nil && !c.LastTransitionTime.IsZero() {
		return c.LastTransitionTime.Time
	}
	return pod.CreationTimestamp.Time
}

func (p *Snapshot) terminating(pod *corev1.Pod) diagnosis {
	d := diagnosis{stage: arrived, sign: Waits, reason: "is terminating", word: "Terminating"}
	d.passing = p.At.Before(pod.DeletionTimestamp.Add(startupGrace))
	if !d.passing {
		d.reason, d.fix = "is stuck in Terminating", refOf(placement.KindPod, pod)
		d.detail = p.lastWarning(pod.UID, "FailedKillPod")
		d.step = "Check the log of the peer on " + pod.Spec.NodeName + "."
	}
	if len(pod.Finalizers) > 0 {
		d.detail, d.step = "Finalizers block the deletion: "+join(pod.Finalizers)+".", removeFinalizers
	}
	return d
}

const removeFinalizers = "Start the controller that owns the finalizers, or remove them from metadata.finalizers."

func (p *Snapshot) unscheduled(pod *corev1.Pod) diagnosis {
	d := diagnosis{stage: placed, sign: Waits, word: "Pending", passing: p.At.Sub(pod.CreationTimestamp.Time) < startupGrace}
	switch said := placement.PodCondition(pod, corev1.PodScheduled); {
	case slices.ContainsFunc(pod.Spec.SchedulingGates, placement.IsAfterGate) && said != nil && strings.HasPrefix(said.Message, "waits for "):
		d.reason, d.word, d.slow = said.Message, "SchedulingGated", true
		d.step = "Run peer why on that workload, or correct the annotation shoal.io/after."
	case len(pod.Spec.SchedulingGates) > 0:
		d.reason, d.word = "is held by the scheduling gate "+pod.Spec.SchedulingGates[0].Name, "SchedulingGated"
		d.detail, d.passing = "The controller that set the gate has to remove it.", true
	case placement.OtherScheduler(pod) != "":
		d.reason, d.step = "waits for the scheduler "+placement.OtherScheduler(pod), "Start that scheduler, or remove spec.schedulerName."
	case pod.Status.NominatedNodeName != "" && said != nil && strings.Contains(said.Message, schedule.MessageReplicating):
		d.reason, d.slow = "waits for its volumes to be replicated to "+pod.Status.NominatedNodeName, true
		d.step = "See the progress: peer volume list"
	case pod.Status.NominatedNodeName != "":
		d.reason, d.slow = "waits for preempted pods to leave "+pod.Status.NominatedNodeName, true
	case said != nil && said.Status == corev1.ConditionFalse:
		message, _, _ := strings.Cut(said.Message, " preemption:")
		d.reason, d.code, d.detail, d.passing = "is unschedulable", "FailedScheduling", sentence(message), false
		d.step = "Change the pod's requests or constraints, or add a node that meets them."
		if message == "" || strings.Contains(message, "Insufficient") {
			d.detail = sentences(requests(pod), d.detail)
		}
		if strings.Contains(message, "node affinity/selector") && len(pod.Spec.NodeSelector) > 0 {
			d.detail = sentences(d.detail, "The nodeSelector is "+selectorText(pod.Spec.NodeSelector)+".")
		}
		if pod.Spec.NodeSelector[guest.Label] == "true" {
			d.step = cmp.Or(guestStep(message), d.step)
		}
		if missing, found := missingReference(pod, message); found {
			d.fix, d.detail, d.step = missing.object, missing.detail, missing.step
		}
	default:
		d.reason, d.slow = "waits to be scheduled", true
	}
	return d
}

func requests(pod *corev1.Pod) string {
	if text := amounts(resourcehelper.PodRequests(pod, resourcehelper.PodResourcesOptions{})); text != "" {
		return "The pod requests " + text + "."
	}
	return ""
}

func amounts(list corev1.ResourceList) string {
	var words []string
	for _, name := range slices.Sorted(maps.Keys(list)) {
		if q := list[name]; !q.IsZero() {
			words = append(words, amount(name, q))
		}
	}
	return join(words)
}

// blocked diagnoses a pod with a container that cannot be created.
func (p *Snapshot) blocked(pod *corev1.Pod) (diagnosis, bool) {
	for _, s := range statuses(pod) {
		waiting := s.State.Waiting
		if waiting == nil {
			continue
		}
		d := diagnosis{sign: Fails, word: waiting.Reason, detail: sentence(waiting.Message)}
		switch waiting.Reason {
		case "ErrImagePull", "ImagePullBackOff", "ImageInspectError":
			d.stage, d.reason = image, "cannot pull the image "+s.Image
			d.detail = sentences(d.detail, p.lastWarning(pod.UID, "FailedToRetrieveImagePullSecret", "FailedToRetrieveImageCredentials"))
			d.step = "Check the image name and tag, imagePullSecrets, and that the node can reach the registry."
		case composepod.ReasonVolumeInUse:
			d.sign = Waits
			d.stage = volumes
			d.reason = "waits for another pod to leave its volume"
			d.step = "Stop the other pod, or let it finish. This pod then starts automatically."
		case "InvalidImageName":
			d.stage, d.reason, d.step = image, "has the invalid image name "+s.Image, "Correct the image of container "+s.Name+"."
		case "ErrImageNeverPull":
			d.stage, d.reason = image, "needs the image "+s.Image+", which is not on "+pod.Spec.NodeName
			d.step = "Import the image on every node (peer image import), or change imagePullPolicy."
		case "CreateContainerConfigError", "CreateContainerError", "RunContainerError", "PostStartHookError":
			d.stage, d.reason = started, "cannot start container "+s.Name
			d.step = "Correct the spec of container " + s.Name + ". The pod retries automatically."
			if strings.Contains(waiting.Message, "runAsNonRoot") {
				d.step = "Set securityContext.runAsUser to a numeric ID other than 0, or use an image that runs as such a user."
			}
			if strings.Contains(waiting.Message, "copy files to ") && strings.Contains(waiting.Message, "no space left on device") {
				d.step = "Raise the size of the full volume, or delete files in it. The pod retries automatically."
			}
			if missing, found := missingReference(pod, waiting.Message); found {
				d.fix, d.step = missing.object, missing.step
			}
		default:
			continue
		}
		return d, true
	}
	return diagnosis{}, false
}

// starting diagnoses a pod that has a node, does not crash, and is not ready.
func (p *Snapshot) starting(pod *corev1.Pod) diagnosis {
	d := diagnosis{stage: ready, sign: Waits, reason: "is running but not ready", word: "Running", slow: true}
	waited, allowed := p.At.Sub(unreadySince(pod)), startupGrace
	if pod.Status.Phase == corev1.PodPending || noneRuns(pod) {
		d.stage, d.reason, d.word = image, "is still being created", "ContainerCreating"
		d.detail, d.step = "The node may be pulling a large image.", fmt.Sprintf("See the events: peer describe -n %s pod/%s", pod.Namespace,
			pod.Name)
	}
	if pod.Status.Phase != corev1.PodPending && d.stage == image {
		d.reason = "has no running container"
		d.detail = "The node has yet to start the containers again."
	}
	for _, s := range statuses(pod) {
		if s.State.Waiting != nil && d.stage == ready && d.step == "" {
			d.reason = "waits for container " + s.Name + " to start"
		}
		if s.State.Running == nil || s.Ready {
			continue
		}
		c := containerOf(pod, s.Name)
		allowed = max(allowed, startupGrace+startupAllowance(c, ptr.Deref(s.Started, false)))
		d.detail, d.step = "", "Read the log: "+logsOf(pod, s.Name)
		d.crash = &Crash{Container: s.Name}
		if pod.Status.Phase == corev1.PodPending {
			d.stage, d.reason, d.word = started, "waits for init container "+s.Name, "Init"
		} else if probe, failed := p.failedProbe(pod, s.Name, "Readiness", "Startup"); failed != nil {
			d.reason, d.code, d.detail = "fails its "+strings.ToLower(probe)+" probe", probe+"ProbeFailed", sentence(failed.Message)
			d.step = probeStep(failed, "Check the probe's port and path, and the log: "+logsOf(pod, s.Name))
			p.explainProbe(&d, pod, &s, failed.Message)
		} else if first, pending := probing.FirstCheck(pod, &s); pending && p.At.Sub(s.State.Running.StartedAt.Time) < first {
			d.reason = "waits for its first health check"
			d.detail = fmt.Sprintf("The check runs once the container listens on a port beyond loopback, or %s after its start.", first)
		}
	}
	for _, gate := range pod.Spec.ReadinessGates {
		if c := placement.PodCondition(pod, gate.ConditionType); d.stage == ready && d.step == "" && (c == nil || c.Status != corev1.ConditionTrue) {
			d.reason, d.code = "waits for the readiness gate "+string(gate.ConditionType), "ReadinessGatesNotReady"
			d.step = "Start the controller that sets this condition, or remove spec.readinessGates."
		}
	}
	if d.stage == image && p.setupFailed(pod, &d) {
		allowed = settle
	}
	d.passing = waited < allowed && !d.hopeless
	return d
}

// noneRuns reports whether no container of a pod runs. The phase does not tell: it stays Running after a reboot.
func noneRuns(pod *corev1.Pod) bool {
	all := statuses(pod)
	return len(all) > 0 && !slices.ContainsFunc(all, func(s corev1.ContainerStatus) bool { return s.State.Running != nil })
}

// setupFailed fills in why the node cannot prepare a pod's volumes, devices or sandbox.
func (p *Snapshot) setupFailed(pod *corev1.Pod, d *diagnosis) bool {
	e := p.lastEvent(pod.UID, "FailedMount", "FailedAttachVolume", "FailedMapVolume", "FailedCreatePodSandBox", "FailedPrepareDynamicResources")
	// A sandbox exists only after its setup has succeeded: older warnings are then history.
	if c := placement.PodCondition(pod, corev1.PodReadyToStartContainers); e == nil ||
		c != nil && c.Status == corev1.ConditionTrue && c.LastTransitionTime.After(timeOf(e)) {
		return false
	}
	d.code, d.detail, d.slow = e.Reason, sentence(e.Message), false
	d.stage, d.reason, d.step = volumes, "cannot mount a volume", "Correct the volume. The pod retries automatically."
	if e.Reason == "FailedCreatePodSandBox" || e.Reason == "FailedPrepareDynamicResources" {
		d.stage, d.reason = started, "cannot be set up on "+pod.Spec.NodeName
		d.step = "Correct what the message names. The pod retries automatically."
	}
	if missing, found := missingReference(pod, e.Message); found {
		d.fix, d.step = missing.object, missing.step
	}
	return true
}

// startupAllowance is how long the probes of a container allow it to start.
func startupAllowance(c corev1.Container, started bool) (allowed time.Duration) {
	if probe := c.StartupProbe; probe != nil {
		allowed = seconds(probe.InitialDelaySeconds) + seconds(probe.PeriodSeconds)*time.Duration(probe.FailureThreshold)
		if probe.FailureThreshold == math.MaxInt32 { // a Compose service's probe never gives up
			allowed = releaseapi.DefaultTimeout
		}
		if probe.FailureThreshold == math.MaxInt32 && started {
			allowed = 0
		}
	}
	if probe := c.ReadinessProbe; probe != nil {
		allowed = max(allowed, seconds(probe.InitialDelaySeconds))
	}
	return allowed
}

func seconds(n int32) time.Duration { return time.Duration(n) * time.Second }

// reference is an object that a pod needs and that is missing or incomplete.
type reference struct {
	object       Ref
	detail, step string
}

// Messages of the node and the scheduler that name a missing object or key. The wording is Kubernetes'.
var (
	missingObject = regexp.MustCompile(`(?i)\b(secret|configmap|persistentvolumeclaim)s? "([^"]+)" not found`)
	missingKey    = regexp.MustCompile(`couldn't find key (\S+) in (Secret|ConfigMap) [^/\s]+/(\S+)`)
	missingItem   = regexp.MustCompile(`volume "([^"]+)".* references non-existent \w+ key: (\S+)`)
)

func missingReference(pod *corev1.Pod, message string) (reference, bool) {
	lacksKey := func(kind, name, key string) (reference, bool) {
		ref := Ref{Kind: kind, Namespace: pod.Namespace, Name: name}
		return reference{object: ref, step: fmt.Sprintf("Add the key %s to %s, or correct the reference. The pod retries automatically.",
			key, ref.Label())}, true
	}
	if m := missingKey.FindStringSubmatch(message); m != nil {
		return lacksKey(m[2], m[3], m[1])
	}
	if m := missingItem.FindStringSubmatch(message); m != nil {
		for _, v := range pod.Spec.Volumes {
			if v.Name == m[1] && v.ConfigMap != nil {
				return lacksKey("ConfigMap", v.ConfigMap.Name, m[2])
			} else if v.Name == m[1] && v.Secret != nil {
				return lacksKey("Secret", v.Secret.SecretName, m[2])
			}
		}
	}
	m := missingObject.FindStringSubmatch(message)
	if m == nil {
		return reference{}, false
	}
	ref := Ref{Kind: cmp.Or(map[string]string{"secret": "Secret", "configmap": "ConfigMap"}[strings.ToLower(m[1])], kindClaim),
		Namespace: pod.Namespace, Name: m[2]}
	return reference{ref, ref.Label() + " does not exist.",
		"Create " + ref.Label() + ", or correct the reference. The pod retries automatically."}, true
}
