// Package advice suggests how to make an unschedulable pod fit. Each suggestion is one change to the pod or the cluster, verified with the scheduler.
package advice

import (
	"cmp"
	"time"

	corev1 "k8s.io/api/core/v1"

	"shoal/placement"
	"shoal/placement/schedule"
)

// Kind is one of change.
type Kind string

// The kinds, from what costs least to what costs most.
const (
	Uncordon Kind = "uncordon" // Node takes pods again
	Revive   Kind = "revive"   // Node answers again
	AskLess  Kind = "ask-less" // the pod requests only Requests
	OptIn    Kind = "opt-in"   // the pod's namespace may use guests
	Loosen   Kind = "loosen"   // the pod does without Constraint
	Move     Kind = "move"     // Other leaves Node for Elsewhere
	AddNode  Kind = "add-node" // one more node joins, with room for Requests and with Labels
)

// Help is one change with which the pod would go to Node.
type Help struct {
	Kind       Kind
	Node       string
	Requests   corev1.ResourceList
	Constraint Constraint
	Other      *corev1.Pod
	Elsewhere  string
	Labels     map[string]string
}

// most is how many proposals a person reads.
const most = 3

// trial is one pod in one cluster.
type trial struct {
	view *placement.View
	pod  *corev1.Pod
	now  time.Time
}

// For lists up to three changes that would each give a pod a node, none if it has one anyway. The view is changed, and changed back.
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

// place is where a pod would go if it were new, possibly after its volumes were replicated there; "" if nowhere.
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
