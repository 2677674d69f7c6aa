package plan

import (
	"net/netip"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"shoal/internal/rules/fencing"
	"shoal/runtime/engine"
)

// PodState is what is actually there for one pod: the input of Plan beside the pod itself. Plan does not change it.
type PodState struct {
	// Bound is false while the node has only granted a reservation: everything but volumes and containers is then prepared.
	Bound bool
	// Removed says that the object no longer exists or belongs to another node: end it without a final delete.
	Removed bool
	// Fenced freezes the pod if it is Freezable, and otherwise stops its containers with FenceGrace. No container starts until it is false again.
	Fenced     bool
	Freezable  bool
	FenceGrace time.Duration
	// Held neither starts a container nor thaws the pod until it is false again; running containers continue.
	Held bool
	// VolumeInUse, unless it is empty, says which other pod writes to a volume. No container starts meanwhile.
	VolumeInUse string
	// FrozenSince is when the pod was frozen for the node lease, or zero. FrozenByOther names another reason for which it has been frozen for long.
	FrozenSince   time.Time
	FrozenByOther string

	HostIPs    []netip.Addr
	Sandbox    *engine.Sandbox         // nil: none
	IPs        []netip.Addr            // of the pod network; nil: not attached
	Volumes    bool                    // prepared in this life of the agent
	Containers []engine.ContainerState // all that exist of this pod
	// Superseded is set for a deleted pod whose successor already serves. The pod runs on until no node sends it requests.
	Superseded bool
	Messages   map[string]string
	// SandboxDead says that the sandbox's pause process has exited, so the sandbox has to be re-created.
	SandboxDead bool
	// Health is what is known of containers' devices, by container.
	Health map[string][]corev1.ResourceStatus
	// Images holds what is known to be on the node, by the reference in the spec.
	Images map[string]ImageFact
	// Probes holds results by container ID.
	Probes map[string]ProbeResults
	// Hooked holds the IDs of containers whose postStart hook is over (or that have none).
	Hooked map[string]bool
	// InFlight holds actions that were started and have not ended.
	InFlight map[Key]bool
	// Failures holds the last failure of actions that did not succeed since.
	Failures map[Key]Failure
	// Evicted is why the pod must end though nobody deleted it.
	Evicted *End
	// Unasked says that the pod was bound here without asking the node, which has yet to say whether it can run.
	Unasked bool
	// Consent is the node's answer to a pod that asks for other resources than Record.Allocated.
	Consent Consent
	// PreStopped holds the IDs of containers whose preStop hook is over.
	PreStopped map[string]bool
	// TornDown says that sandbox, network and volumes are gone and nothing will come back.
	TornDown bool
	// Deleted says that the final delete was written.
	Deleted bool

	Record Record
}

// ImageFact is an image seen on the node at a moment.
type ImageFact struct {
	Image engine.Image
	At    time.Time
	// Pulled tells a pull from a look at what is there: pull policy Always asks for one before each start.
	Pulled bool
}

// Failure of an action.
type Failure struct {
	Reason, Message string // as a waiting container shows it
	At              time.Time
	Count           int // in a row, from 1
}

// Record is what Plan remembers from one call to the next. It is part of the checkpoint on disk, so that a restarted peer goes on.
type Record struct {
	// Status is the status computed last.
	Status corev1.PodStatus
	// Backoffs by container name.
	Backoffs map[string]Backoff
	// StopFrom is when the pod as a whole began to stop; its grace period counts from here.
	StopFrom time.Time
	// End is set when the pod was decided to be over whatever its containers say (deadline).
	End *End
	// BackoffNoted holds, by container name, the attempt whose back-off was reported in an event.
	BackoffNoted map[string]int
	// From is, by container name, the first attempt since all containers of the pod began again.
	From map[string]int `json:",omitempty"`
	// Stopped is, by container name, the ID of the last container that this node stopped. Only pods with annotations.OnExit have it.
	Stopped map[string]string `json:",omitempty"`
	// Fencing is the pod's classification. It is set once the pod's volumes are prepared and nothing holds the pod back.
	Fencing fencing.Policy `json:",omitempty"`
	// Freezable is true once the pod is known to have no external volume; see fencing.Freezable.
	Freezable bool `json:",omitempty"`
	// Allocated is what the node has agreed to give the pod; Applied what its containers have of it, and Around what its own cgroup has.
	Allocated, Applied, Around Allocation `json:",omitempty"`
}

// End is a reason for which a pod fails as a whole.
type End struct {
	Reason, Message string
	// By is when the pod must have ended. It has time until then: others first learn that it is not ready, and it has failed when its containers
	// have ended. Without it, it has failed at once.
	By time.Time `json:",omitzero"`
	// Disruption says that the pod is not to blame, in its condition DisruptionTarget.
	Disruption bool `json:",omitempty"`
}

// Verb is what an Action does.
type Verb string

// The verbs of a plan. All are idempotent, and at most one of a Key is in flight.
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

// Action is one thing to do now. The actions of one Decision are independent of each other and may run at the same time.
type Action struct {
	Key
	Container string        // name
	ID        string        // container ID: post-start, stop, remove
	Attempt   int           // start
	Grace     time.Duration // stop
	PreStop   bool          // stop: run the preStop hook first, within Grace
	Reason    string        // stop, kill-pod: for the Killing event
	Image     engine.Image  // start
	// Allocation is what a container is started with, or a pod gets; Containers whose cgroups change with it, IDs by name.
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

// Notice is an event to record.
type Notice struct{ FieldPath, Type, Reason, Message string }

// Decision is what Plan answers.
type Decision struct {
	Actions []Action
	Cancel  []Key // actions in flight that are of no use any more
	Probes  []ProbeTarget
	Notices []Notice
	Status  corev1.PodStatus
	// Transient says not to report Status: a container is between two images.
	Transient bool
	// Wake is when to plan again though nothing happened; zero means never.
	Wake time.Time
	// Done says that nothing is left and nobody waits: the worker may end.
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

// ready reports whether a started container is not frozen and passes its readiness probe.
func (s *PodState) ready(c *corev1.Container, cur *engine.ContainerState) bool {
	return s.frozenBy() == "" && s.started(c, cur) && (c.ReadinessProbe == nil || s.Probes[cur.ID].Readiness == ProbeSuccess)
}

func (s *PodState) hooked(c *corev1.Container, cur *engine.ContainerState) bool {
	return c.Lifecycle == nil || c.Lifecycle.PostStart == nil || s.Hooked[cur.ID]
}

// Latest returns the newest attempt of each container name.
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

// DropContainer forgets a container that is not there any more.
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

// rank orders what a container can be: it never goes back.
func rank(s engine.Status) int {
	return map[engine.Status]int{engine.StatusCreated: 1, engine.StatusRunning: 2, engine.StatusExited: 3}[s]
}

// UpsertContainer returns list with c in it, unless what is known of it is newer.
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

// Consent is a node's answer to a running pod that asks for other resources than it has: nothing, or why it has to wait.
type Consent struct {
	Reason  string // "", corev1.PodReasonDeferred or corev1.PodReasonInfeasible
	Message string
}
