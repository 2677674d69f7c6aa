// Package evacuate empties a node before its host reboots or leaves the cluster.
//
//	planner.go        decides from a snapshot what happens to each workload, by asking the scheduler; pure
//	surge.go          starts the successors of stateless pods, and evicts the pods when those are ready
//	pods.go           stops pods together, and waits for workloads
//	disrupted.go      records on the node which workloads have not recovered
//	evacuator.go      does all that under a maintenance record, and has package migrate move local volumes
//
// No workload is scaled. If the evacuation ends early, the cordon and the surges expire, and a successor starts where its volume is.
package evacuate

import (
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"shoal/internal/rules/moves"
)

// Request names the node, and says how it goes.
type Request struct {
	Node string
	// Leave says that the node goes for good. Otherwise its host reboots.
	Leave bool
	// Successor is the node that gets the labels, taints and local volumes of a node that leaves. A plan can be made before it has joined.
	Successor string
	// AllowOutage goes on although a workload would stay down, is still down, or would exceed its disruption budget.
	AllowOutage bool
}

// AllowOutageFlag is what a user types to set [Request.AllowOutage].
const AllowOutageFlag = "--allow outage"

// Limits are facts that a snapshot does not show.
type Limits struct {
	// Unreplicated are replicated claims whose data is only on the node.
	Unreplicated []string
	// Full are nodes that cannot store the node's local volumes.
	Full []string
}

// Action is what happens to pods.
type Action string

// The actions.
const (
	// Await waits for a workload that an earlier reboot or removal has left down.
	Await Action = "await"
	// Surge evicts a pod when its successor is ready.
	Surge Action = "surge"
	// Restart evicts pods, and their successors start on another node.
	Restart Action = "restart"
	// Migrate is Restart with a migration of local volumes in between.
	Migrate Action = "migrate"
	// Stay leaves pods to the host's shutdown, or to `peer leave`.
	Stay Action = "stay"
)

// order is that in which the actions are taken.
var order = []Action{Await, Surge, Restart, Migrate, Stay}

// pauses begins the effect of a step that interrupts a service.
const pauses = "PAUSES"

// Step is one action on pods that share volumes, or on the pods of one workload.
type Step struct {
	Action    Action   `json:"action"`
	Workloads []string `json:"workloads,omitempty"`
	// Claims are the local claims that Migrate moves to the node Target.
	Claims []string `json:"claims,omitempty"`
	Target string   `json:"target,omitempty"`
	// Effect says what users notice.
	Effect string `json:"effect"`

	// pods exist, and idle are from [Snapshot.Idle].
	pods, idle []*corev1.Pod
	// stranded says that the workloads stay down, as the request allows.
	stranded bool
	// groups divides pods into those that have to stop together.
	groups [][]*corev1.Pod
}

// String is the step's line in a plan.
func (s Step) String() string {
	if len(s.Workloads) == 0 {
		return s.Effect
	}
	return strings.Join(s.Workloads, ", ") + ": " + s.Effect
}

func (s Step) members() []*corev1.Pod { return slices.Concat(s.pods, s.idle) }

func (s Step) migratesClaimOf(pod *corev1.Pod) bool {
	return slices.ContainsFunc(claimsOf(pod), func(claim string) bool { return slices.Contains(s.Claims, claim) })
}

// bystanders are the pods that only share other claims with those whose claims are migrated.
func (s Step) bystanders() []*corev1.Pod {
	return slices.DeleteFunc(slices.Clone(s.pods), s.migratesClaimOf)
}

// Plan says what an evacuation would do now.
type Plan struct {
	Steps []Step   `json:"steps,omitempty"`
	Notes []string `json:"notes,omitempty"`
	// Refusals are the reasons why the node cannot go.
	Refusals []string `json:"refusals,omitempty"`
	// Before has the workloads that are expected to be as ready afterwards as they are now.
	Before []moves.Readiness `json:"before,omitempty"`

	// awaited are the workloads of the Await steps.
	awaited []moves.Readiness
	// successors says where the scheduler would start the successors of pods.
	successors map[*corev1.Pod]string
}

func (p Plan) podsOf(actions ...Action) (pods []*corev1.Pod) {
	for _, step := range p.Steps {
		if slices.Contains(actions, step.Action) {
			pods = append(pods, step.pods...)
		}
	}
	return pods
}
