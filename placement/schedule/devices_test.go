package schedule

import (
	"fmt"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	resourcev1 "k8s.io/api/resource/v1"
	"k8s.io/apimachinery/pkg/types"

	"shoal/placement"
)

const gpus = "gpu.example.org"

func deviceClass(expression string) *resourcev1.DeviceClass {
	class := &resourcev1.DeviceClass{}
	class.Name = "gpu"
	class.Spec.Selectors = []resourcev1.DeviceSelector{{CEL: &resourcev1.CELDeviceSelector{Expression: expression}}}
	return class
}

func deviceSlice(node string, devices ...string) *resourcev1.ResourceSlice {
	slice := &resourcev1.ResourceSlice{}
	slice.Name = "slice-of-" + node
	slice.Spec = resourcev1.ResourceSliceSpec{Driver: gpus, NodeName: &node, Pool: resourcev1.ResourcePool{Name: "rack/" + node, ResourceSliceCount: 1}}
	for _, device := range devices {
		slice.Spec.Devices = append(slice.Spec.Devices, resourcev1.Device{Name: device})
	}
	return slice
}

func deviceClaim(name string, n int64) *resourcev1.ResourceClaim {
	claim := &resourcev1.ResourceClaim{}
	claim.Namespace, claim.Name, claim.UID = "default", name, types.UID("claim-"+name)
	claim.Spec.Devices.Requests = []resourcev1.DeviceRequest{{Name: "r", Exactly: &resourcev1.ExactDeviceRequest{
		DeviceClassName: "gpu", AllocationMode: resourcev1.DeviceAllocationModeExactCount, Count: n,
	}}}
	return claim
}

func claims(name string) func(*corev1.Pod) {
	return func(p *corev1.Pod) {
		p.Spec.ResourceClaims = []corev1.PodResourceClaim{{Name: "gpu", ResourceClaimName: &name}}
	}
}

// TestDevicesGoToOneClaimEach: pods go where their claims can be allocated, and no device is allocated twice, whether to pods of this call,
// of this shard or of other shards.
func TestDevicesGoToOneClaimEach(t *testing.T) {
	v := viewOf(makeNode("n0", "a"), makeNode("n1", "a"), makeNode("n2", "a"), deviceClass(`device.driver == "gpu.example.org"`),
		deviceSlice("n0", "d0", "d1", "d2"), deviceSlice("n1", "d0"),
		deviceClaim("one", 1), deviceClaim("two", 2), deviceClaim("last", 1), deviceClaim("many", 4))
	v.SetUsage(placement.NodeUsage{Node: "n1", Devices: []string{gpus + "/rack/n1/d0"}})
	all := []*corev1.Pod{
		makePod("a", claims("two")), makePod("b", claims("two")), makePod("c", claims("one")), makePod("d", claims("last")), makePod("e", claims("many")), makePod("f", claims("none")), makePod("plain"),
	}
	got := map[string]string{}
	for _, d := range scheduled(t, v, all, now) {
		if d.Node == "" {
			got[d.Pod.Name] = d.Unschedulable.Message
			continue
		}
		got[d.Pod.Name] = d.Node
		for _, device := range d.Devices {
			got[d.Pod.Name] += fmt.Sprintf(" %s:%s", device.Claim, device.Device)
		}
	}
	const nobody = " preemption: 0/3 nodes are available: 3 Preemption is not helpful for scheduling."
	for name, want := range map[string]string{
		"a": "n0 claim-two:gpu.example.org/rack/n0/d0 claim-two:gpu.example.org/rack/n0/d1",
		"b": `0/3 nodes are available: resourceclaim "two" is being allocated for another pod.` + nobody,
		"c": "n0 claim-one:gpu.example.org/rack/n0/d2",
		"d": "0/3 nodes are available: 3 cannot allocate all claims." + nobody,
		"e": "0/3 nodes are available: 3 cannot allocate all claims." + nobody,
		"f": `0/3 nodes are available: resourceclaim "none" not found.` + nobody,
	} {
		if got[name] != want {
			t.Errorf("%s: %s\nwant %s", name, got[name], want)
		}
	}
	if got["plain"] == "" {
		t.Error("a pod without claims is not placed")
	}
}

// TestAPodFollowsItsClaim: a pod goes to the node that has its claim's devices.
func TestAPodFollowsItsClaim(t *testing.T) {
	claim := deviceClaim("one", 1)
	claim.Status.Allocation = &resourcev1.AllocationResult{
		NodeSelector: &corev1.NodeSelector{NodeSelectorTerms: []corev1.NodeSelectorTerm{{
			MatchFields: []corev1.NodeSelectorRequirement{{Key: "metadata.name", Operator: corev1.NodeSelectorOpIn, Values: []string{"n1"}}},
		}}},
		Devices: resourcev1.DeviceAllocationResult{Results: []resourcev1.DeviceRequestAllocationResult{{Request: "r", Driver: gpus, Pool: "p", Device: "d"}}},
	}
	v := viewOf(makeNode("n0", "a"), makeNode("n1", "a"), makeNode("n2", "a"), claim)
	d := one(t, v, makePod("p", claims("one")))
	if d.Node != "n1" || len(d.Claims) != 1 || d.Claims[0].Allocation != nil || len(d.Devices) != 1 {
		t.Errorf("%+v", d)
	}
}

// TestBadExpressionsAreNamed: an invalid CEL expression is reported in the pod's scheduling message.
func TestBadExpressionsAreNamed(t *testing.T) {
	v := viewOf(makeNode("n0", "a"), deviceClass("device.nonsense"), deviceSlice("n0", "d0"), deviceClaim("one", 1))
	if d := one(t, v, makePod("p", claims("one"))); d.Node != "" || !strings.Contains(d.Unschedulable.Message, "class gpu: selector #0: CEL compile error") {
		t.Errorf("placed on %q, or %+v", d.Node, d.Unschedulable)
	}

	// An expression that fails on the devices of only one node still keeps the pod off all nodes.
	good := deviceSlice("n0", "d0")
	good.Spec.Devices[0].Attributes = map[resourcev1.QualifiedName]resourcev1.DeviceAttribute{"exists": {BoolValue: new(true)}}
	v = viewOf(makeNode("n0", "a"), makeNode("n1", "a"), deviceClass(`device.attributes["`+gpus+`"].exists`), good, deviceSlice("n1", "d0"), deviceClaim("one", 1))
	if d := one(t, v, makePod("p", claims("one"))); d.Node != "" || !strings.Contains(d.Unschedulable.Message, "CEL runtime error") {
		t.Errorf("placed on %q, or %+v", d.Node, d.Unschedulable)
	}
}
