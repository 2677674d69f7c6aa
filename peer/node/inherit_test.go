package node

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"shoal/peer/state/records"
)

// TestInherit: a host that comes back under the name of a node of a restored cluster gets what users had written there, and nothing else of it.
func TestInherit(t *testing.T) {
	former := &corev1.Node{
		ObjectMeta: metav1.ObjectMeta{
			Name: "n", UID: "old", Labels: map[string]string{"disk": "fast", corev1.LabelTopologyZone: "old"},
			Annotations: map[string]string{records.PeerAnnotation: "old", "note": "kept"},
		},
		Spec: corev1.NodeSpec{
			PodCIDR: "10.0.0.0/24", Unschedulable: true,
			Taints: []corev1.Taint{{Key: "dedicated", Effect: corev1.TaintEffectNoSchedule}, {Key: corev1.TaintNodeUnreachable, Effect: corev1.TaintEffectNoExecute}},
		},
	}
	node := &corev1.Node{
		ObjectMeta: metav1.ObjectMeta{Name: "n", Labels: map[string]string{corev1.LabelTopologyZone: "new"}, Annotations: map[string]string{records.PeerAnnotation: "new"}},
		Spec:       corev1.NodeSpec{PodCIDR: "10.0.1.0/24"},
	}
	got := Inherit(node, former)
	if got.Labels["disk"] != "fast" || got.Labels[corev1.LabelTopologyZone] != "new" || got.Annotations[records.PeerAnnotation] != "new" || got.Annotations["note"] != "kept" {
		t.Errorf("metadata: %+v", got.ObjectMeta)
	}
	if len(got.Spec.Taints) != 1 || got.Spec.Taints[0].Key != "dedicated" || !got.Spec.Unschedulable || got.Spec.PodCIDR != "10.0.1.0/24" || got.UID != "" {
		t.Errorf("spec: %+v", got.Spec)
	}
	if got := Inherit(node, nil); got != node {
		t.Errorf("without a former node: %+v", got)
	}
}
