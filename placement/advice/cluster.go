package advice

import (
	"cmp"
	"maps"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"shoal/internal/rules/exits"
	"shoal/internal/rules/guest"
	"shoal/placement"
)

func (t trial) uncordon() (Help, bool) {
	return t.withWell(Uncordon, func(n *placement.Node) bool { return n.Object.Spec.Unschedulable && !n.Lost() })
}

func (t trial) revive() (Help, bool) { return t.withWell(Revive, (*placement.Node).Lost) }

// optIn tries allowing the pod's namespace to use guests.
func (t trial) optIn() (Help, bool) {
	if t.view.MayUseGuests(t.pod.Namespace) {
		return Help{}, false
	}
	defer t.view.LearnGuestNamespaces(t.view.GuestNamespaces())
	all, _ := guest.ParseNamespaces(guest.AllNamespaces) // a constant
	t.view.LearnGuestNamespaces(all)
	node := t.place(t.pod)
	return Help{Kind: OptIn, Node: node}, node != ""
}

// withWell tries making each of the selected nodes healthy, one at a time.
func (t trial) withWell(kind Kind, among func(*placement.Node) bool) (Help, bool) {
	nodes := slices.DeleteFunc(slices.Clone(t.view.Nodes()), func(n *placement.Node) bool { return !among(n) })
	for _, n := range nodes[:min(len(nodes), maxTried)] {
		was := n.Object
		t.view.Upsert(Healthy(was))
		node := t.place(t.pod)
		t.view.Upsert(was)
		if node != "" {
			return Help{Kind: kind, Node: was.Name}, true
		}
	}
	return Help{}, false
}

// move looks for a pod that its controller would re-create elsewhere, and whose capacity would suffice. The smallest pod is tried first.
func (t trial) move() (Help, bool) {
	wants := placement.Requests(t.pod)
	var others []*placement.Pod
	for _, n := range t.view.Nodes() {
		for _, other := range n.Pods() {
			owner := metav1.GetControllerOfNoCopy(other.Object)
			if owner != nil && (owner.Kind == placement.KindReplicaSet || owner.Kind == placement.KindStatefulSet) && !n.Lost() &&
				!exits.RunsOnce(other.Object) &&
				n.Allocatable.MilliCPU-n.Requested.MilliCPU+other.Requests.MilliCPU >= wants.MilliCPU &&
				n.Allocatable.Memory-n.Requested.Memory+other.Requests.Memory >= wants.Memory {
				others = append(others, other)
			}
		}
	}
	slices.SortStableFunc(others, func(a, b *placement.Pod) int {
		return cmp.Or(cmp.Compare(a.Requests.Memory, b.Requests.Memory), cmp.Compare(a.Requests.MilliCPU, b.Requests.MilliCPU))
	})
	for _, other := range others[:min(len(others), maxTried)] {
		if help, ok := t.without(other.Object); ok {
			return help, true
		}
	}
	return Help{}, false
}

func (t trial) without(other *corev1.Pod) (Help, bool) {
	t.view.Delete(other)
	defer t.view.Upsert(other)
	bound := *t.pod
	bound.Spec.NodeName = t.place(t.pod)
	if bound.Spec.NodeName == "" {
		return Help{}, false
	}
	t.view.Upsert(&bound)
	defer t.view.Upsert(t.pod)
	elsewhere := t.place(other)
	return Help{Kind: Move, Node: bound.Spec.NodeName, Other: other, Elsewhere: elsewhere}, elsewhere != ""
}

// addNode tries adding a copy of each existing node, with capacity for the pod and with the labels that the pod selects.
func (t trial) addNode() (Help, bool) {
	const name = "new host" // not a valid node name
	wants := placement.Requests(t.pod)
	room := corev1.ResourceList{
		corev1.ResourceCPU:    *resource.NewMilliQuantity(wants.MilliCPU, resource.DecimalSI),
		corev1.ResourceMemory: *resource.NewQuantity(wants.Memory, resource.BinarySI),
	}
	for scalar, amount := range wants.Scalar {
		room[scalar] = *resource.NewQuantity(amount, resource.DecimalSI)
	}
	if _, named := t.pod.Spec.NodeSelector[corev1.LabelHostname]; named {
		return Help{}, false
	}
	nodes := slices.Clone(t.view.Nodes())
	for _, like := range nodes[:min(len(nodes), maxTried)] {
		node := NewNodeLike(like.Object, name)
		maps.Copy(node.Labels, t.pod.Spec.NodeSelector)
		node.Status.Allocatable = corev1.ResourceList{}
		maps.Copy(node.Status.Allocatable, like.Object.Status.Allocatable)
		maps.Copy(node.Status.Allocatable, room)
		t.view.Upsert(node)
		found := t.place(t.pod)
		t.view.Delete(node)
		if found == name {
			maps.DeleteFunc(room, func(_ corev1.ResourceName, amount resource.Quantity) bool { return amount.IsZero() })
			return Help{Kind: AddNode, Requests: room, Labels: t.pod.Spec.NodeSelector}, true
		}
	}
	return Help{}, false
}
