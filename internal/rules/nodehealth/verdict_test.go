package nodehealth

import (
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
)

func TestTaintAndConditionOverrideTheAnnotation(t *testing.T) {
	verdict := Verdict{State: Failed, Cause: TunnelDown, Details: Details{Also: "PacketLoss,DiskSlow", Sole: true}}
	node := &corev1.Node{}
	verdict.Apply(node, time.Time{})
	if got := Of(node); got != verdict || !got.Has(DiskSlow) {
		t.Errorf("stored %+v, read %+v", verdict, got)
	}
	for _, annotations := range []map[string]string{nil, {Annotation: "{"}, {Annotation: `{"state":"degraded","cause":"TunnelDown","sole":true}`}} {
		node.Annotations = annotations
		if got := Of(node); got != (Verdict{State: Failed, Cause: TunnelDown}) {
			t.Errorf("with the annotations %v, read %+v", annotations, got)
		}
	}
	Verdict{}.Apply(node, time.Time{})
	if len(node.Annotations)+len(node.Spec.Taints)+len(node.Status.Conditions) > 0 {
		t.Errorf("a healthy node is %+v", node)
	}
}

func TestFurtherCauseCostsTheVote(t *testing.T) {
	verdict := Verdict{State: Fenced, Cause: TunnelDown, Details: Details{Also: "NoFileDescriptors"}}
	if got := verdict.CannotVote(); got != NoFileDescriptors.Symptom() {
		t.Errorf("got %q", got)
	}
}
