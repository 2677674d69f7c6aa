package schedule

import (
	"fmt"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	resourcev1 "k8s.io/api/resource/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"shoal/placement"
)

// placed returns each pod's node and devices, or the reason why it is unschedulable.
func placed(t *testing.T, v *placement.View, pods ...*corev1.Pod) map[string]string {
	got := map[string]string{}
	for _, d := range scheduled(t, v, pods, now) {
		if d.Node == "" {
			got[d.Pod.Name] = d.Unschedulable.Message
			continue
		}
		got[d.Pod.Name] = d.Node
		for _, device := range d.Devices {
			got[d.Pod.Name] += " " + device.Device[strings.LastIndex(device.Device, "/")+1:]
		}
	}
	return got
}

func wantsPlaced(t *testing.T, got map[string]string, want ...string) {
	t.Helper()
	for _, w := range want {
		name, where, _ := strings.Cut(w, ": ")
		if !strings.HasPrefix(got[name], where) {
			t.Errorf("%s: %s\nwant %s", name, got[name], where)
		}
	}
}

// fabricSlice has devices that all nodes reach.
func fabricSlice(devices ...string) *resourcev1.ResourceSlice {
	slice := deviceSlice("", devices...)
	slice.Spec.NodeName, slice.Spec.AllNodes = nil, new(true)
	return slice
}

// TestDevicesThatSeveralNodesReach: such devices go to pods on any node, unless their pool's record assigns them to another claim.
func TestDevicesThatSeveralNodesReach(t *testing.T) {
	v := viewOf(makeNode("n0", "a"), makeNode("n1", "a"), deviceClass("true"), fabricSlice("d0", "d1", "d2"), deviceClaim("one", 1), deviceClaim("two", 1), deviceClaim("last", 1))
	pool := placement.DevicePool{Driver: gpus, Pool: "rack/"}
	v.LearnDevices([]placement.DeviceRecord{{DevicePool: pool, Revision: 1, Shares: []placement.DeviceShare{{Device: "d0", ClaimUID: "strange", Shard: 7}}}})
	got := placed(t, v, makePod("a", claims("one")), makePod("b", claims("two")), makePod("c", claims("last")))
	wantsPlaced(t, got, "c: 0/2 nodes are available: 2 cannot allocate all claims.")
	if a, b := got["a"][2:], got["b"][2:]; a+b != " d1 d2" && a+b != " d2 d1" {
		t.Errorf("the first two get %q and %q", a, b)
	}
}

// TestDevicesAreShared: claims share a device until its capacity is used up, and the partitions of a device never overlap.
func TestDevicesAreShared(t *testing.T) {
	const memory = resourcev1.QualifiedName("memory")
	slice := deviceSlice("n0", "whole")
	slice.Spec.Devices[0].AllowMultipleAllocations = new(true)
	slice.Spec.Devices[0].Capacity = map[resourcev1.QualifiedName]resourcev1.DeviceCapacity{memory: {Value: resource.MustParse("8Gi")}}
	part := func(name string) *resourcev1.ResourceClaim {
		claim := deviceClaim(name, 1)
		claim.Spec.Devices.Requests[0].Exactly.Capacity = &resourcev1.CapacityRequirements{Requests: map[resourcev1.QualifiedName]resource.Quantity{memory: resource.MustParse("4Gi")}}
		return claim
	}
	v := viewOf(makeNode("n0", "a"), deviceClass("true"), slice, part("one"), part("two"), part("three"))
	wantsPlaced(t, placed(t, v, makePod("a", claims("one")), makePod("b", claims("two")), makePod("c", claims("three"))),
		"a: n0 whole", "b: n0 whole", "c: 0/1 nodes are available: 1 cannot allocate all claims.")

	counter := func(n string) map[string]resourcev1.Counter {
		return map[string]resourcev1.Counter{"memory": {Value: resource.MustParse(n)}}
	}
	counters := deviceSlice("n0")
	counters.Name, counters.Spec.Pool.ResourceSliceCount = "counters", 2
	counters.Spec.SharedCounters = []resourcev1.CounterSet{{Name: "card", Counters: counter("8Gi")}}
	parts := deviceSlice("n0", "half-0", "half-1", "full")
	parts.Spec.Pool.ResourceSliceCount = 2
	for i, n := range []string{"4Gi", "4Gi", "8Gi"} {
		parts.Spec.Devices[i].ConsumesCounters = []resourcev1.DeviceCounterConsumption{{CounterSet: "card", Counters: counter(n)}}
	}
	v = viewOf(makeNode("n0", "a"), deviceClass("true"), counters, parts, deviceClaim("one", 1), deviceClaim("two", 1), deviceClaim("three", 1))
	wantsPlaced(t, placed(t, v, makePod("a", claims("one")), makePod("b", claims("two")), makePod("c", claims("three"))),
		"a: n0 half-0", "b: n0 half-1", "c: 0/1 nodes are available: 1 cannot allocate all claims.")
}

// TestRulesTaintDevices: a DeviceTaintRule has the same effect as a driver's taint.
func TestRulesTaintDevices(t *testing.T) {
	rule := &resourcev1.DeviceTaintRule{}
	rule.Name = "broken"
	rule.Spec = resourcev1.DeviceTaintRuleSpec{
		DeviceSelector: &resourcev1.DeviceTaintSelector{Driver: new(gpus), Device: new("d0")},
		Taint:          resourcev1.DeviceTaint{Key: "broken", Effect: resourcev1.DeviceTaintEffectNoSchedule},
	}
	stored := deviceSlice("n0", "d0", "d1")
	v := viewOf(makeNode("n0", "a"), deviceClass("true"), stored, rule, deviceClaim("one", 1), deviceClaim("two", 1))
	wantsPlaced(t, placed(t, v, makePod("a", claims("one")), makePod("b", claims("two"))),
		"a: n0 d1", "b: 0/1 nodes are available: 1 cannot allocate all claims.")
	if len(stored.Spec.Devices[0].Taints) > 0 {
		t.Error("the stored slice was changed")
	}
}

// TestExtendedResourcesAreClaimed: an extended resource is allocated through a claim if a device class maps it and no
// device plugin provides it on the node.
func TestExtendedResourcesAreClaimed(t *testing.T) {
	const name = corev1.ResourceName("example.com/gpu")
	class := deviceClass("true")
	class.Spec.ExtendedResourceName = new(string(name))
	asks := func(n string) corev1.ResourceRequirements {
		return corev1.ResourceRequirements{Requests: corev1.ResourceList{name: resource.MustParse(n), corev1.ResourceCPU: resource.MustParse("1m")}}
	}
	asking := func(p *corev1.Pod) { p.Spec.Containers[0].Resources = asks("1") }
	plugin := makeNode("plugin", "a")
	plugin.Status.Allocatable[name] = resource.MustParse("1")
	v := viewOf(makeNode("n0", "a"), plugin, class, deviceSlice("n0", "d0"))
	claimed := 0
	for _, d := range scheduled(t, v, []*corev1.Pod{makePod("a", asking), makePod("b", asking), makePod("c", asking)}, now) {
		switch {
		case d.Node == "plugin" && len(d.Claims) == 0, d.Node == "" && strings.Contains(d.Unschedulable.Message, "1 Insufficient example.com/gpu, 1 cannot allocate all claims"):
		case d.Node == "n0" && len(d.Claims) == 1 && len(d.Claims[0].Extended) == 1 && len(d.Devices) == 1:
			claimed++
		default:
			t.Errorf("%s: %+v %+v", d.Pod.Name, d, d.Unschedulable)
		}
	}
	if claimed != 1 {
		t.Errorf("%d pods have claims, want the one on the node without a plugin", claimed)
	}

	always := corev1.ContainerRestartPolicyAlways
	spec := corev1.PodSpec{
		InitContainers: []corev1.Container{{Name: "init", Resources: asks("4")}, {Name: "sidecar", RestartPolicy: &always, Resources: asks("1")}, {Name: "late", Resources: asks("1")}},
		Containers:     []corev1.Container{{Name: "main", Resources: asks("2")}, {Name: "none"}},
	}
	requests, of := requestsFor(&spec, name, "gpu")
	var got []string
	for _, r := range requests {
		got = append(got, fmt.Sprint(r.Name, "=", r.Exactly.Count))
	}
	for _, m := range of {
		got = append(got, m.ContainerName+":"+m.RequestName[len("container-"):])
	}
	const want = "container-1-request-1=1 container-3-request-1=2 container-0-request-1=1 sidecar:1-request-1 main:3-request-1 " +
		"init:1-request-1 init:3-request-1 init:0-request-1 late:3-request-1"
	if text := strings.Join(got, " "); text != want {
		t.Errorf("requests are %s\nwant %s", text, want)
	}
}

// TestTheBestAlternativeIsTaken: the most preferred alternative wins, on whichever node its devices are.
func TestTheBestAlternativeIsTaken(t *testing.T) {
	claim := deviceClaim("one", 1)
	alternative := func(name, device string) resourcev1.DeviceSubRequest {
		return resourcev1.DeviceSubRequest{Name: name, DeviceClassName: "gpu", AllocationMode: resourcev1.DeviceAllocationModeExactCount, Count: 1,
			Selectors: []resourcev1.DeviceSelector{{CEL: &resourcev1.CELDeviceSelector{Expression: `device.attributes["` + gpus + `"].size == "` + device + `"`}}}}
	}
	claim.Spec.Devices.Requests = []resourcev1.DeviceRequest{{Name: "r", FirstAvailable: []resourcev1.DeviceSubRequest{alternative("best", "large"), alternative("else", "small")}}}
	sized := func(node, size string) *resourcev1.ResourceSlice {
		slice := deviceSlice(node, size)
		slice.Spec.Devices[0].Attributes = map[resourcev1.QualifiedName]resourcev1.DeviceAttribute{"size": {StringValue: &size}}
		return slice
	}
	v := viewOf(makeNode("n0", "a"), makeNode("n1", "a"), makeNode("n2", "a"), deviceClass("true"), sized("n0", "small"), sized("n1", "large"), sized("n2", "small"), claim)
	wantsPlaced(t, placed(t, v, makePod("a", claims("one"))), "a: n1 large")
}
