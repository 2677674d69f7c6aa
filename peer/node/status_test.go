package node

import (
	"slices"
	"testing"

	corev1 "k8s.io/api/core/v1"
	apiequality "k8s.io/apimachinery/pkg/api/equality"
	"k8s.io/apimachinery/pkg/api/resource"
)

// TestAdvertisedResourcesStay: an administrator writes into a node's capacity what its peer does not know of. The peer, which writes the status
// whenever it differs, leaves it there and gives it to pods, until it is taken out again.
func TestAdvertisedResourcesStay(t *testing.T) {
	list := func(cpu, dongles string) corev1.ResourceList {
		l := corev1.ResourceList{corev1.ResourceCPU: resource.MustParse(cpu)}
		if dongles != "" {
			l["example.com/dongle"] = resource.MustParse(dongles)
		}
		return l
	}
	want := corev1.NodeStatus{Capacity: list("4", ""), Allocatable: list("3", "")}
	for name, c := range map[string]struct{ capacity, allocatable, capacityAfter, allocatableAfter corev1.ResourceList }{
		"new":       {list("4", "2"), list("3", ""), list("4", "2"), list("3", "2")},
		"changed":   {list("4", "1"), list("3", "2"), list("4", "1"), list("3", "1")},
		"taken out": {list("4", ""), list("3", "2"), list("4", ""), list("3", "")},
	} {
		stored := corev1.NodeStatus{Capacity: c.capacity, Allocatable: c.allocatable}
		mergeNodeStatus(&stored, want)
		if !apiequality.Semantic.DeepEqual(stored.Capacity, c.capacityAfter) || !apiequality.Semantic.DeepEqual(stored.Allocatable, c.allocatableAfter) {
			t.Errorf("%s: capacity %v, allocatable %v", name, stored.Capacity, stored.Allocatable)
		}
	}
}

// For 0.7: its client reads these names.
func TestNodeDeclaresTheFeaturesOfCompose(t *testing.T) {
	for _, name := range []string{"ShoalDockerBehavior", "ShoalOrderedDelivery", "ShoalDisplacedFiles", "ShoalProcessSettings", "ShoalDockerNames"} {
		if !slices.Contains(declaredFeatures, name) {
			t.Errorf("the node declares %v, without %s", declaredFeatures, name)
		}
	}
}
