package api_test

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"

	"shoal/placement"
)

func TestOnlyAPeersOwnNodeThatIsWellBeginsUntainted(t *testing.T) {
	peer := must(kubernetes.NewForConfig(shared.Server.Loopback()))(t)
	is := func(ready, pressed corev1.ConditionStatus) []corev1.NodeCondition {
		return []corev1.NodeCondition{{Type: corev1.NodeReady, Status: ready}, {Type: corev1.NodeDiskPressure, Status: pressed}}
	}
	const yes, no, effect = corev1.ConditionTrue, corev1.ConditionFalse, corev1.TaintEffectNoSchedule
	for name, test := range map[string]struct {
		by         kubernetes.Interface
		conditions []corev1.NodeCondition
		tainted    bool
	}{
		"well":      {peer, is(yes, no), false},
		"pressed":   {peer, is(yes, yes), true},
		"not-ready": {peer, is(no, no), true},
		"silent":    {peer, nil, true},
		"by-hand":   {admin, is(yes, no), true},
	} {
		node := must(test.by.CoreV1().Nodes().Create(t.Context(), &corev1.Node{
			ObjectMeta: metav1.ObjectMeta{Name: name},
			Spec:       corev1.NodeSpec{Taints: []corev1.Taint{{Key: "given", Effect: effect}}},
			Status:     corev1.NodeStatus{Conditions: test.conditions},
		}, metav1.CreateOptions{DryRun: []string{metav1.DryRunAll}}))(t)
		if placement.HasTaint(node, corev1.TaintNodeNotReady, effect) != test.tainted || !placement.HasTaint(node, "given", effect) {
			t.Errorf("%s has the taints %v", name, node.Spec.Taints)
		}
	}
}
