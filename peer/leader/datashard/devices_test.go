package datashard

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	resourcev1 "k8s.io/api/resource/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// TestDevicesAreAllocatedWithTheBinding: both are one transaction, through the API and the store.
func TestDevicesAreAllocatedWithTheBinding(t *testing.T) {
	f := newFixture(t, map[string]string{"without-gadget": "4", "with-gadget": "4"})
	namespace, driver := f.namespace(t), "gadget.example.org"
	create := func(_ any, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	api := f.client.ResourceV1()
	create(api.DeviceClasses().Create(t.Context(), &resourcev1.DeviceClass{
		ObjectMeta: metav1.ObjectMeta{Name: "gadget-" + namespace},
		Spec:       resourcev1.DeviceClassSpec{Selectors: []resourcev1.DeviceSelector{{CEL: &resourcev1.CELDeviceSelector{Expression: `device.driver == "` + driver + `"`}}}},
	}, metav1.CreateOptions{}))
	create(api.ResourceSlices().Create(t.Context(), &resourcev1.ResourceSlice{
		ObjectMeta: metav1.ObjectMeta{Name: "gadgets-" + namespace},
		Spec: resourcev1.ResourceSliceSpec{
			Driver: driver, NodeName: new("with-gadget"), Pool: resourcev1.ResourcePool{Name: "with-gadget", ResourceSliceCount: 1},
			Devices: []resourcev1.Device{{Name: "a"}},
		},
	}, metav1.CreateOptions{}))
	create(api.ResourceClaims(namespace).Create(t.Context(), &resourcev1.ResourceClaim{
		ObjectMeta: metav1.ObjectMeta{Name: "gadget"},
		Spec: resourcev1.ResourceClaimSpec{Devices: resourcev1.DeviceClaim{Requests: []resourcev1.DeviceRequest{{
			Name: "one", Exactly: &resourcev1.ExactDeviceRequest{DeviceClassName: "gadget-" + namespace},
		}}}},
	}, metav1.CreateOptions{}))
	pod, err := f.client.CoreV1().Pods(namespace).Create(t.Context(), &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Name: "user"},
		Spec: corev1.PodSpec{
			ResourceClaims: []corev1.PodResourceClaim{{Name: "gadget", ResourceClaimName: new("gadget")}},
			Containers:     []corev1.Container{{Name: "c", Image: "c", Resources: corev1.ResourceRequirements{Claims: []corev1.ResourceClaim{{Name: "gadget"}}}}},
		},
	}, metav1.CreateOptions{})
	create(pod, err)
	await(t, func() string {
		if pods := f.pods(t, namespace); pods[0].Spec.NodeName != "with-gadget" {
			return fmt.Sprintf("the pod is on %q: %+v", pods[0].Spec.NodeName, pods[0].Status.Conditions)
		}
		return ""
	})
	claim, err := api.ResourceClaims(namespace).Get(t.Context(), "gadget", metav1.GetOptions{})
	create(claim, err)
	if a := claim.Status.Allocation; a == nil || len(a.Devices.Results) != 1 || a.Devices.Results[0].Device != "a" || len(claim.Status.ReservedFor) != 1 ||
		claim.Status.ReservedFor[0].UID != pod.UID || !slices.Contains(claim.Finalizers, resourcev1.Finalizer) {
		t.Errorf("the claim is %+v, with the finalizers %v", claim.Status, claim.Finalizers)
	}
}

// TestSharedDeviceIsAllocatedOnce: two pods request a device that all nodes can use, and the pool's record decides between them. The claim for a
// device class's extended resource is created with the binding.
func TestSharedDeviceIsAllocatedOnce(t *testing.T) {
	f := newFixture(t, map[string]string{"n1": "4", "n2": "4"})
	driver, resources := "fabric.example.org", f.client.ResourceV1()
	must := func(_ any, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	must(resources.DeviceClasses().Create(t.Context(), &resourcev1.DeviceClass{ObjectMeta: metav1.ObjectMeta{Name: "fabric"}, Spec: resourcev1.DeviceClassSpec{
		Selectors:            []resourcev1.DeviceSelector{{CEL: &resourcev1.CELDeviceSelector{Expression: `device.driver == "` + driver + `"`}}},
		ExtendedResourceName: new("example.org/fabric"),
	}}, metav1.CreateOptions{}))
	must(resources.ResourceSlices().Create(t.Context(), &resourcev1.ResourceSlice{ObjectMeta: metav1.ObjectMeta{Name: "fabric"}, Spec: resourcev1.ResourceSliceSpec{
		Driver: driver, AllNodes: new(true), Pool: resourcev1.ResourcePool{Name: "all", ResourceSliceCount: 1},
		Devices: []resourcev1.Device{{Name: "a"}},
	}}, metav1.CreateOptions{}))
	namespace := f.namespace(t)
	for _, name := range []string{"one", "other"} {
		must(f.client.CoreV1().Pods(namespace).Create(t.Context(), &corev1.Pod{
			ObjectMeta: metav1.ObjectMeta{Name: name},
			Spec: corev1.PodSpec{Containers: []corev1.Container{{
				Name: "c", Image: "c", Resources: corev1.ResourceRequirements{Limits: corev1.ResourceList{"example.org/fabric": resource.MustParse("1")}},
			}}},
		}, metav1.CreateOptions{}))
	}
	await(t, func() string {
		bound, waiting := "", ""
		for _, pod := range f.pods(t, namespace) {
			if pod.Spec.NodeName != "" && pod.Status.ExtendedResourceClaimStatus != nil {
				bound = pod.Status.ExtendedResourceClaimStatus.ResourceClaimName
			} else if len(pod.Status.Conditions) > 0 {
				waiting = pod.Status.Conditions[0].Message
			}
		}
		claim, err := resources.ResourceClaims(namespace).Get(t.Context(), bound, metav1.GetOptions{})
		if err != nil || claim.Status.Allocation == nil || !strings.Contains(waiting, "cannot allocate all claims") {
			return fmt.Sprintf("claim %q, %v; the other pod says %q", bound, err, waiting)
		}
		return ""
	})
}
