package turn

import (
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	resourcev1 "k8s.io/api/resource/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"shoal/placement"
)

// TestPodsWaitForTheirDevicesToBeReady: the pod's claim is allocated first, and the pod is bound when the driver reports the devices ready.
// On failure or timeout, the claim releases its device.
func TestPodsWaitForTheirDevicesToBeReady(t *testing.T) {
	for _, c := range []struct {
		condition string
		after     time.Duration
		want      string
	}{
		{"", time.Minute, ""},
		{"attached", time.Minute, "bound to n"},
		{"broken", time.Minute, `given back: device binding failed: claim=claim-0-0, reason=broken, message="it is"`},
		{"", devicesTimeout + time.Second, "given back: device binding timeout: claim=claim-0-0"},
	} {
		slice := &resourcev1.ResourceSlice{ObjectMeta: metav1.ObjectMeta{Name: "slice"}}
		slice.Spec = resourcev1.ResourceSliceSpec{
			Driver: fabric, NodeName: new("n"), Pool: resourcev1.ResourcePool{Name: "pool", ResourceSliceCount: 1},
			Devices: []resourcev1.Device{{Name: "a", BindingConditions: []string{"attached"}, BindingFailureConditions: []string{"broken"}}},
		}
		class := &resourcev1.DeviceClass{ObjectMeta: metav1.ObjectMeta{Name: "any"}}
		l := newLeader(node("n", "4"), class, slice, sharedClaim(0, 0), claimant(0, 0))
		first := begin(t, l, now)
		first.answer(placement.NodeUsage{Node: "n"})
		var claim *resourcev1.ResourceClaim
		work := first.end()
		for _, change := range work[0].Plan.Changes {
			switch o := change.Object.(type) {
			case *corev1.Pod:
				if o.Spec.NodeName != "" || o.Status.NominatedNodeName != "n" {
					t.Errorf("the pod is on %q, nominated to %q", o.Spec.NodeName, o.Status.NominatedNodeName)
				}
				l.Learn(o, false)
			case *resourcev1.ResourceClaim:
				claim = o
			}
		}
		claim = claim.DeepCopy()
		if c.condition != "" {
			claim.Status.Devices = []resourcev1.AllocatedDeviceStatus{{Driver: fabric, Pool: "pool", Device: "a", Conditions: []metav1.Condition{
				{Type: c.condition, Status: metav1.ConditionTrue, Reason: c.condition, Message: "it is"},
			}}}
		}
		l.Learn(claim, false)
		next := begin(t, l, now.Add(c.after))
		next.answer(placement.NodeUsage{Node: "n"})
		got := ""
		for _, planned := range next.end() {
			for _, change := range planned.Plan.Changes {
				if change.Verb == placement.Bind {
					got = "bound to " + change.Object.(*corev1.Pod).Spec.NodeName
				}
				if o, ok := change.Object.(*resourcev1.ResourceClaim); ok && o.Status.Allocation == nil && len(o.Status.ReservedFor) == 0 {
					got = "given back"
				}
				if strings.HasPrefix(got, "given back") && len(change.Events) > 0 {
					got += ": " + change.Events[0].Message
				}
			}
		}
		if got != c.want {
			t.Errorf("with %q after %v the pod is %q, want %q", c.condition, c.after, got, c.want)
		}
	}
}
