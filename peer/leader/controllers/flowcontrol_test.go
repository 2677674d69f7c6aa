package controllers_test

import (
	"fmt"
	"testing"

	flowcontrolv1 "k8s.io/api/flowcontrol/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apiserver/pkg/apis/flowcontrol/bootstrap"
	"k8s.io/apiserver/pkg/util/apihelpers"
)

// TestDefaultFlowSchemas: upstream's FlowSchemas and priority levels exist, are re-created after a deletion, and have a Dangling condition.
func TestDefaultFlowSchemas(t *testing.T) {
	flows := client.FlowcontrolV1().FlowSchemas()
	known := func(name string, status flowcontrolv1.ConditionStatus) error {
		flow, err := flows.Get(t.Context(), name, metav1.GetOptions{})
		if err != nil {
			return err
		}
		if c := apihelpers.GetFlowSchemaConditionByType(flow, flowcontrolv1.FlowSchemaConditionDangling); c == nil || c.Status != status {
			return fmt.Errorf("%s says %+v of its priority level", name, c)
		}
		return nil
	}
	for _, flow := range append(bootstrap.MandatoryFlowSchemas, bootstrap.SuggestedFlowSchemas...) {
		eventually(t, func() error { return known(flow.Name, flowcontrolv1.ConditionFalse) })
	}
	if err := flows.Delete(t.Context(), "system-nodes", metav1.DeleteOptions{}); err != nil {
		t.Fatal(err)
	}
	eventually(t, func() error { return known("system-nodes", flowcontrolv1.ConditionFalse) })

	lost := &flowcontrolv1.FlowSchema{ObjectMeta: metav1.ObjectMeta{Name: "lost"}}
	lost.Spec.PriorityLevelConfiguration.Name, lost.Spec.MatchingPrecedence = "nowhere", 5000
	must(flows.Create(t.Context(), lost, metav1.CreateOptions{}))(t)
	eventually(t, func() error { return known("lost", flowcontrolv1.ConditionTrue) })
	if err := flows.Delete(t.Context(), "lost", metav1.DeleteOptions{}); err != nil {
		t.Error(err)
	}
}
