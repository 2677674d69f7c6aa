package placement

import (
	"slices"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"pgregory.net/rapid"

	"shoal/internal/rules/guest"
)

func TestMisplacedFollowsEveryChange(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		v := NewView()
		pick := func(from ...string) string { return rapid.SampledFrom(from).Draw(t, "value") }
		for range rapid.IntRange(1, 40).Draw(t, "steps") {
			var o Object
			switch pick("pod", "node", "namespace", "setting") {
			case "pod":
				o = &corev1.Pod{
					ObjectMeta: metav1.ObjectMeta{Namespace: pick("a", "b"), Name: pick("p", "q")},
					Spec:       corev1.PodSpec{NodeName: pick("", "m", "n")},
					Status:     corev1.PodStatus{Phase: corev1.PodPhase(pick("Running", "Failed"))},
				}
			case "node":
				o = &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: pick("m", "n"), Labels: map[string]string{guest.Label: pick("true", "")}}}
			case "namespace":
				labels := map[string]string{"shoal.io/guests": pick("true", "")}
				o = &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: pick("a", "b"), Labels: labels}}
			default:
				setting, _ := guest.ParseNamespaces(pick(guest.AllNamespaces, guest.NoNamespaces, guest.DefaultNamespaces))
				v.LearnGuestNamespaces(setting)
				continue
			}
			if pick("put", "put", "delete") == "put" {
				v.Upsert(o)
			} else {
				v.Delete(o)
			}
		}
		want := slices.DeleteFunc(sortedPods(v.pods), func(p *Pod) bool {
			node, bound := v.Node(p.Object.Spec.NodeName)
			_, known := v.Namespaces.Get("", p.Object.Namespace)
			return !bound || !guest.Is(node.Object) || !Active(p.Object) || !known || v.MayUseGuests(p.Object.Namespace)
		})
		if got := v.Misplaced(); !slices.Equal(got, want) {
			t.Fatalf("%d pods are misplaced, want %d", len(got), len(want))
		}
	})
}

func TestGuestsGetNoOutsideTraffic(t *testing.T) {
	node := &corev1.Node{
		ObjectMeta: metav1.ObjectMeta{Annotations: map[string]string{HostPortsAnnotation: ""}},
		Status: corev1.NodeStatus{
			Addresses:  []corev1.NodeAddress{{Type: corev1.NodeInternalIP, Address: "192.0.2.1"}},
			Conditions: []corev1.NodeCondition{{Type: corev1.NodeReady, Status: corev1.ConditionTrue}},
		},
	}
	for value, want := range map[string]int{"": 1, "true": 0} {
		node.Labels = map[string]string{guest.Label: value}
		if got := OutsideOf(node).Addresses(); len(got) != want {
			t.Errorf("with %v: %v", node.Labels, got)
		}
	}
}
