package diagnose

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"shoal/peer/health/alerts"
)

func TestFailedGrowthIsAProblem(t *testing.T) {
	c, claim := cluster{}, &corev1.PersistentVolumeClaim{}
	add(c, kindClaim, "shop", "rows", claim)
	claim.Spec.Resources.Requests = corev1.ResourceList{"storage": resource.MustParse("500Gi")}
	claim.Status.Phase = corev1.ClaimBound
	claim.Status.Capacity = corev1.ResourceList{"storage": resource.MustParse("128Mi")}
	if found := c.snapshot().Problems(); len(found) > 0 {
		t.Errorf("while it grows: %+v", found)
	}
	claim.Status.Conditions = []corev1.PersistentVolumeClaimCondition{{Type: corev1.PersistentVolumeClaimControllerResizeError, Message: "No space."}}
	if found := c.snapshot().Problems(); len(found) != 1 || found[0].Severity != alerts.Warning || found[0].Detail != "No space." {
		t.Errorf("after a failure: %+v", found)
	}
	claim.Status.Capacity = claim.Spec.Resources.Requests
	if found := c.snapshot().Problems(); len(found) > 0 {
		t.Errorf("after it has grown: %+v", found)
	}
}
