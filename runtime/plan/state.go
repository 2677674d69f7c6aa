package plan

import (
	"net/netip"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"shoal/internal/rules/fencing"
	"shoal/runtime/engine"
)

// PodState is the observed state of a pod. It is the input of Plan besides the pod itself, and Plan does not modify it.
type PodState struct {
	// Bound is false while the node has only granted a reservation. Everything except volumes and containers is then prepared.
	Bound bool
	// Removed means that the Pod object was deleted or belongs to another node. The pod is terminated without a final delete.
	Removed bool
	// Fenced freezes the pod if it is Freezable, and otherwise stops its containers with FenceGrace. No container starts until it is false again.
	Fenced     bool
	Freezable  bool
	FenceGrace time.Duration
	// Held neither starts a container nor thaws the pod until it is false again; running containers continue.
	Held bool
	// VolumeInUse, if set, names another pod that writes to one of the volumes. No container starts meanwhile.
	VolumeInUse string
	// FrozenSince is when the pod was frozen for the node lease, or zero. FrozenByOther is the reason for any other long freeze.
	FrozenSince   time.Time
	FrozenByOther string
	// Paused, if set, says why the pod's processes are stopped for disk space.
	Paused string

	HostIPs    []netip.Addr
	Sandbox    *engine.Sandbox         // nil if there is none
	IPs        []netip.Addr            // on the pod network; nil until it is attached
	Volumes    bool                    // prepared since the agent started
	Containers []engine.ContainerState // all existing containers of the pod
	// Superseded is set for a deleted pod whose replacement already serves. The pod keeps running until no node sends it requests.
	Superseded bool
	Messages   map[string]string
	// SandboxDead means that the sandbox's pause process has exited, so the sandbox must be re-created.
	SandboxDead bool
	// Health is the health of the containers' devices, by container name.
	Health map[string][]corev1.ResourceStatus
	// Images has the images that are known to be on the node, by their reference in the spec.
	Images map[string]ImageFact
	// Probes has the probe results by container ID.
	Probes map[string]ProbeResults
	// AwaitsPort is the ID of a container that is unready because it does not listen yet.
	AwaitsPort string
	// Listened is true once the ListenProbe has found a socket.
	Listened bool
	// Hooked has the IDs of the containers whose postStart hook has finished, or that have none.
	Hooked map[string]bool
	// InFlight has the actions that have started and not finished.
	InFlight map[Key]bool
	// Failures has the last failure of each action that has not succeeded since.
	Failures map[Key]Failure
	// Evicted is why the node terminates the pod although it was not deleted.
	Evicted *End
	// NeedsAdmission means that the pod was bound without a reservation, and the node has not yet admitted it.
	NeedsAdmission bool
	// ResizeVerdict is the node's decision if the spec's resources differ from Record.Allocated.
	ResizeVerdict ResizeVerdict
	// PreStopped has the IDs of the containers whose preStop hook has finished.
	PreStopped map[string]bool
	// TornDown means that the sandbox, the network and the volumes are removed for good.
	TornDown bool
	// Deleted means that the final delete of the Pod object has succeeded.
	Deleted bool

	Record Record
}

// ImageFact records that an image was on the node at a time.
type ImageFact struct {
	Image engine.Image
	At    time.Time
	// Pulled distinguishes a pull from an inspection: the pull policy Always requires a pull before each start.
	Pulled bool
}

// Failure is the latest failure of an action.
type Failure struct {
	Reason, Message string // for the container's waiting state
	At              time.Time
	Count           int // consecutive failures, from 1
}

// Record is the state that Plan carries from one call to the next. It is part of the pod's checkpoint, so that a restarted peer can continue. Its
// field names are therefore a stored format.
type Record struct {
	// Status is the last computed status.
	Status corev1.PodStatus
	// Backoffs has the restart back-offs by container name.
	Backoffs map[string]Backoff
	// StopFrom is when the pod began to terminate. Its grace period counts from then.
	StopFrom time.Time
	// End is set if the pod fails regardless of its containers' states, as after its active deadline.
	End *End
	// BackoffNoted has, by container name, the attempt whose back-off was reported in an event.
	BackoffNoted map[string]int
	// From has, by container name, the first attempt since the last RestartAllContainers.
	From map[string]int `json:",omitempty"`
	// Stopped is, by container name, the ID of the last container that this node stopped. Only pods with annotations.OnExit have it.
	Stopped map[string]string `json:",omitempty"`
	// CountFrom has, by container name, the first attempt since the last interruption. Only pods with annotations.MaxRestarts have it.
	CountFrom map[string]int `json:",omitempty"`
	// Launched is set only in the exit log, before a container starts; see LogsLaunch.
	Launched bool `json:",omitempty"`
	// Fencing is the pod's classification. It is set once the pod's volumes are prepared and nothing blocks its start.
	Fencing fencing.Policy `json:",omitempty"`
	// Freezable is true once the pod is known to have no external volume; see fencing.Freezable.
	Freezable bool `json:",omitempty"`
	// Allocated has the resources that the node has granted. Applied has those that are set in the containers' cgroups, and Around those that are set
	// in the pod's cgroup.
	Allocated, Applied, Around Allocation `json:",omitempty"`
}

// End is a reason for which the whole pod fails.
type End struct {
	Reason, Message string
	// By is the deadline of a graceful termination: the pod first becomes unready, and fails once its containers have exited. If By is zero, the pod
	// fails at once.
	By time.Time `json:",omitzero"`
	// Disruption adds the condition DisruptionTarget, which says that the pod did not cause its failure.
	Disruption bool `json:",omitempty"`
	// FilledDisk adds the condition of package filleddisk, which delays the pod's replacement.
	FilledDisk bool `json:",omitempty"`
	// Signal is set for an eviction.
	Signal Signal `json:",omitempty"`
}

// Verb is what an Action does.
type Verb string

// The verbs of a plan. All are idempotent, and at most one action per Key is in flight.
const (
	AdmitPod        Verb = "admit-pod"
	CreateSandbox   Verb = "create-sandbox"
	RemoveSandbox   Verb = "remove-sandbox" // a dead one, with its containers and network
	AttachNetwork   Verb = "attach-network"
	PrepareVolumes  Verb = "prepare-volumes"
	InspectImage    Verb = "inspect-image"
	PullImage       Verb = "pull-image"
	StartContainer  Verb = "start-container"
	RunPostStart    Verb = "post-start"
	RunPreStop      Verb = "pre-stop"
	StopContainer   Verb = "stop-container"
	KillContainer   Verb = "kill-container"
	RemoveContainer Verb = "remove-container"
	FreezePod       Verb = "freeze-pod"
	ThawPod         Verb = "thaw-pod"
	KillPod         Verb = "kill-pod" // a frozen one
	ResizePod       Verb = "resize-pod"
	Teardown        Verb = "teardown" // containers, sandbox, network, volumes
	DeletePod       Verb = "delete-pod"
)

// Key identifies an action: its verb and subject (image reference, container name, or container ID for stop and remove).
type Key struct {
	Verb    Verb
	Subject string
}

// Action is one step to execute now. The actions of one Decision are independent of each other and may run concurrently.
type Action struct {
	Key
	Container string        // name
	ID        string        // container ID: post-start, stop, remove
	Attempt   int           // start
	Grace     time.Duration // stop
	PreStop   bool          // stop: run the preStop hook first, within Grace
	Reason    string        // stop, kill-pod: for the Killing event
	Image     engine.Image  // start
	// Allocation has the resources of a start or a resize. Containers has the IDs, by name, of the containers that a resize changes.
	Allocation Allocation
	Containers map[string]string
}

// ProbeTarget is a probe that should be running.
type ProbeTarget struct {
	Container   string
	ContainerID string
	Kind        ProbeKind
	StartedAt   time.Time
}

// Event is a Kubernetes event to record for the pod.
type Event struct{ FieldPath, Type, Reason, Message string }

// Decision is the result of Plan.
type Decision struct {
	Actions []Action
	Cancel  []Key // in-flight actions that are no longer needed
	Probes  []ProbeTarget
	Events  []Event
	Status  corev1.PodStatus
	// Transient means that Status must not be reported: a container is being replaced by one with a new image.
	Transient bool
	// Wake is when to plan again even if nothing happens. Zero means never.
	Wake time.Time
	// Done means that the pod is cleaned up and needs no further write, so its worker may exit.
	Done   bool
	Record Record
}

// started reports whether a running container has passed its postStart hook and startup probe.
func (s *PodState) started(c *corev1.Container, cur *engine.ContainerState) bool {
	if cur == nil || cur.Status != engine.StatusRunning || !s.hooked(c, cur) {
		return false
	}
	return c.StartupProbe == nil || s.Probes[cur.ID].Startup == ProbeSuccess
}

// Active reports whether a container is running, frozen or being started.
func (s *PodState) Active() bool {
	for key := range s.InFlight {
		if key.Verb == StartContainer {
			return true
		}
	}
	return slices.ContainsFunc(s.Containers, func(c engine.ContainerState) bool { return c.Status == engine.StatusRunning })
}

// ready reports whether a started container is not frozen and passes its readiness probe. Without one, it must not await its port.
func (s *PodState) ready(c *corev1.Container, cur *engine.ContainerState) bool {
	if s.frozenBy() != "" || s.Paused != "" || !s.started(c, cur) {
		return false
	}
	if c.ReadinessProbe == nil {
		return !s.awaitsPort(cur)
	}
	return s.Probes[cur.ID].Readiness == ProbeSuccess
}

func (s *PodState) awaitsPort(cur *engine.ContainerState) bool {
	return s.AwaitsPort != "" && s.AwaitsPort == cur.ID
}

func (s *PodState) hooked(c *corev1.Container, cur *engine.ContainerState) bool {
	return c.Lifecycle == nil || c.Lifecycle.PostStart == nil || s.Hooked[cur.ID]
}

// Latest returns the latest attempt of each container, by name.
func Latest(containers []engine.ContainerState) map[string]*engine.ContainerState {
	out := map[string]*engine.ContainerState{}
	for i := range containers {
		c := &containers[i]
		if have := out[c.Name]; have == nil || c.Attempt > have.Attempt {
			out[c.Name] = c
		}
	}
	return out
}

// DropContainer deletes all state of a container that no longer exists.
func DropContainer(s *PodState, id string) {
	out := make([]engine.ContainerState, 0, len(s.Containers))
	for _, c := range s.Containers {
		if c.ID != id {
			out = append(out, c)
		}
	}
	s.Containers = out
	delete(s.Probes, id)
	delete(s.Hooked, id)
	delete(s.PreStopped, id)
	delete(s.Messages, id)
	delete(s.Failures, Key{Verb: RunPostStart, Subject: id})
}

// rank orders the statuses of a container, which only advance.
func rank(s engine.Status) int {
	return map[engine.Status]int{engine.StatusCreated: 1, engine.StatusRunning: 2, engine.StatusExited: 3}[s]
}

// UpsertContainer returns a copy of list with c added or updated, unless the list has a later status of c.
func UpsertContainer(list []engine.ContainerState, c engine.ContainerState) []engine.ContainerState {
	out := slices.Clone(list)
	i := slices.IndexFunc(out, func(have engine.ContainerState) bool { return have.ID == c.ID })
	switch {
	case i < 0:
		out = append(out, c)
	case rank(c.Status) >= rank(out[i].Status):
		out[i] = c
	}
	return out
}

// ResizeVerdict is a node's decision on an in-place resize. The zero value grants it.
type ResizeVerdict struct {
	Reason  string // "", corev1.PodReasonDeferred or corev1.PodReasonInfeasible
	Message string
}
