package diagnose

import (
	"slices"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"shoal/internal/rules/composepod"
	"shoal/internal/rules/exits"
	"shoal/internal/rules/guest"
	"shoal/internal/rules/reclaim"
	"shoal/peer/wire/releaseapi"
	"shoal/placement"
	"shoal/placement/advice"
	"shoal/placement/schedule"
)

// Pin is a workload that would stay down while one node does, because all of its pods can run only there.
type Pin struct {
	Ref
	Node string
	// Claims are the workload's local claims. Without any, its pod template ties it to the node.
	Claims []string
	// Compose says that the workload is a Compose service. Its Claims have the names that the Compose file uses, such as "./uploads".
	Compose bool
}

// Reason completes "it does not survive its host, because".
func (p Pin) Reason() string {
	noun := "claim"
	if p.Compose {
		noun = "volume"
	}
	switch len(p.Claims) {
	case 0:
		return "it must run on " + p.Node
	case 1:
		return "the " + noun + " " + p.Claims[0] + " is local to " + p.Node
	}
	return "the " + noun + "s " + join(p.Claims) + " are local to " + p.Node
}

// Pins lists the long-running workloads that would not survive their host. There are none in a cluster with one full node: nothing could fail over.
func (p *Snapshot) Pins() (pins []Pin) {
	if len(slices.DeleteFunc(all[*corev1.Node](p.content), guest.Is)) < 2 {
		return nil
	}
	var nodes []*corev1.Node // a node that is cordoned or down now will take pods again
	for _, node := range all[*corev1.Node](p.content) {
		nodes = append(nodes, advice.Healthy(node))
	}
	for _, w := range p.indexed().workloads {
		if w.batch() || w.Kind == placement.KindDaemonSet || w.wanted == 0 {
			continue
		}
		pin := Pin{Ref: w.Ref}
		var homes []string
		for _, pod := range w.pods {
			if placement.Active(pod) && !exits.IsTombstone(pod) {
				node, claims := p.homeOf(pod, nodes)
				homes = append(homes, node)
				pin.Claims = append(pin.Claims, claims...)
				pin.Compose = pod.Labels[composepod.ServiceLabel] != ""
			}
		}
		if homes = slices.Compact(homes); len(homes) == 1 && homes[0] != "" {
			slices.Sort(pin.Claims)
			pin.Claims = slices.Compact(pin.Claims)
			pin.Node = homes[0]
			pins = append(pins, pin)
		}
	}
	return pins
}

// homeOf returns the only node that can run a pod's successor, or "", and the local claims that are the reason.
func (p *Snapshot) homeOf(pod *corev1.Pod, nodes []*corev1.Node) (node string, claims []string) {
	for _, v := range pod.Spec.Volumes {
		if v.PersistentVolumeClaim == nil { // an ephemeral volume goes with its pod
			continue
		}
		claim := lookup[*corev1.PersistentVolumeClaim](p.content,
			Ref{Kind: kindClaim, Namespace: pod.Namespace, Name: v.PersistentVolumeClaim.ClaimName})
		if claim == nil {
			continue
		}
		pv := lookup[*corev1.PersistentVolume](p.content, Ref{Kind: "PersistentVolume", Name: claim.Spec.VolumeName})
		if pv != nil && pv.Spec.Local != nil && reclaim.NodeOf(pv) != "" {
			node = reclaim.NodeOf(pv)
			claims = append(claims, releaseapi.VolumeName(claim.Name, claim.Annotations[releaseapi.ClaimSourceAnnotation]))
		}
	}
	if owner := metav1.GetControllerOfNoCopy(pod); node == "" && owner != nil && owner.Kind != kindNode {
		node = p.onlyNode(pod, owner, nodes)
	}
	return node, claims
}

// onlyNode returns the node to which a pod's template ties it, or "".
func (p *Snapshot) onlyNode(pod *corev1.Pod, owner *metav1.OwnerReference, nodes []*corev1.Node) string {
	if advice.WrittenHostPath(pod) != "" || p.namesNode(Ref{Kind: owner.Kind, Namespace: pod.Namespace, Name: owner.Name}) {
		return pod.Spec.NodeName
	}
	namespace := lookup[*corev1.Namespace](p.content, Ref{Kind: "Namespace", Name: pod.Namespace})
	onGuest := p.nodes[pod.Spec.NodeName] != nil && guest.Is(p.nodes[pod.Spec.NodeName])
	eligible := schedule.Eligible(pod, onGuest || namespace != nil && p.GuestNamespaces.Selects(namespace.Labels))
	first := slices.IndexFunc(nodes, eligible)
	if first < 0 || slices.ContainsFunc(nodes[first+1:], eligible) {
		return ""
	}
	return nodes[first].Name
}

// namesNode reports whether a controller's template has a nodeName, which bypasses the scheduler.
func (p *Snapshot) namesNode(controller Ref) bool {
	if set := lookup[*appsv1.ReplicaSet](p.content, controller); set != nil {
		return set.Spec.Template.Spec.NodeName != ""
	}
	set := lookup[*appsv1.StatefulSet](p.content, controller)
	return set != nil && set.Spec.Template.Spec.NodeName != ""
}
