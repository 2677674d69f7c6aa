// Package advice asks the scheduler what would happen. [For] suggests how to make an unschedulable pod fit, with one change to the pod or the
// cluster. [Relocation] says where pods would run after a planned move.
package advice

import (
	"cmp"
	"time"

	corev1 "k8s.io/api/core/v1"

	"shoal/placement"
	"shoal/placement/schedule"
)

// Kind is the kind of a suggested change.
type Kind string

// The kinds, from cheapest to most expensive.
const (
	Uncordon Kind = "uncordon" // Node accepts pods again
	Revive   Kind = "revive"   // Node becomes reachable again
	AskLess  Kind = "ask-less" // the pod requests only Requests
	OptIn    Kind = "opt-in"   // the pod's namespace may use guests
	Loosen   Kind = "loosen"   // the pod drops Constraint
	Move     Kind = "move"     // the pod Other moves from Node to Elsewhere
	AddNode  Kind = "add-node" // a node with Labels and capacity for Requests joins
)

// Help is one change after which the pod would be scheduled to Node.
type Help struct {
	Kind       Kind
	Node       string
	Requests   corev1.ResourceList
	Constraint Constraint
	Other      *corev1.Pod
	Elsewhere  string
	Labels     map[string]string
}

// most is the maximum number of suggestions.
const most = 3

// trial tries out changes for one pod in one view.
type trial struct {
	view *placement.View
	pod  *corev1.Pod
	now  time.Time
}

// For lists up to three changes that would each make a pod schedulable, or none if the pod already fits. It modifies the view temporarily.
func For(view *placement.View, pod *corev1.Pod, now time.Time) (helps []Help) {
	t := trial{view, pod, now}
	if t.place(pod) != "" {
		return nil
	}
	for _, try := range []func() (Help, bool){t.uncordon, t.revive, t.askLess, t.optIn, t.loosen, t.move} {
		if help, ok := try(); ok {
			helps = append(helps, help)
		}
	}
	if help, ok := t.addNode(); ok {
		helps = append(helps[:min(len(helps), most-1)], help)
	}
	return helps[:min(len(helps), most)]
}

// place returns the node to which a pod would be scheduled if it were new, possibly after its volumes were replicated there, or "".
func (t trial) place(pod *corev1.Pod) string {
	fresh := *pod
	fresh.Spec.NodeName, fresh.Spec.SchedulingGates, fresh.Status = "", nil, corev1.PodStatus{}
	for _, decision := range schedule.Schedule(t.view, []*corev1.Pod{&fresh}, t.now) {
		if decision.Preempt == nil {
			return cmp.Or(decision.Node, decision.ReplicateTo)
		}
	}
	return ""
}
