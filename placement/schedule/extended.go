package schedule

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/go-logr/logr"
	corev1 "k8s.io/api/core/v1"
	resourcev1 "k8s.io/api/resource/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/dynamic-resource-allocation/deviceclass/extendedresourcecache"
	"k8s.io/dynamic-resource-allocation/resourceclaim"

	"shoal/placement"
)

// extended holds a pod's extended resource requests that device classes provide. On a node where no device plugin offers such a resource,
// the pod gets it through a resource claim that is created together with its binding.
// https://kubernetes.io/docs/concepts/scheduling-eviction/dynamic-resource-allocation/#extended-resource
type extended struct {
	pod     *placement.Pod
	classes map[corev1.ResourceName]string // class name by resource
	made    *resourcev1.ResourceClaim      // already allocated, for a pod that waits for its devices to become ready
	names   *placement.Names
	claims  map[string]*extendedClaim // by the list of claimed resources
}

// extendedClaim is a pod's resource claim on the nodes that lack the same set of resources.
type extendedClaim struct {
	takes placement.Resources // the remaining requests, which the node's allocatable must cover
	claim *resourcev1.ResourceClaim
	of    []corev1.ContainerExtendedResourceRequest
}

// resourceClasses maps extended resources to the device classes that provide them.
func (b *batch) resourceClasses() *extendedresourcecache.ExtendedResourceCache {
	if b.extendedBy == nil {
		b.extendedBy = extendedresourcecache.NewExtendedResourceCache(logr.Discard())
		for _, class := range b.view.DeviceClasses.All() {
			b.extendedBy.OnAdd(class, true)
		}
	}
	return b.extendedBy
}

// usesClasses reports whether a device class provides a resource that the pod requests. Few clusters have such a class.
func (b *batch) usesClasses(pod *placement.Pod) bool {
	if len(pod.Requests.Scalar) == 0 || b.view.DeviceClasses.Len() == 0 {
		return false
	}
	for name := range pod.Requests.Scalar {
		if b.resourceClasses().GetDeviceClass(name) != nil {
			return true
		}
	}
	return false
}

// extendedOf returns nil for a pod without such requests.
func (b *batch) extendedOf(pod *placement.Pod) *extended {
	if !b.usesClasses(pod) {
		return nil
	}
	e := &extended{
		pod: pod, classes: map[corev1.ResourceName]string{}, claims: map[string]*extendedClaim{},
		names: placement.NewNames("extended resources", string(pod.Object.UID), b.now.String()),
	}
	for name := range pod.Requests.Scalar {
		if class := b.resourceClasses().GetDeviceClass(name); class != nil {
			e.classes[name] = class.Name
		}
	}
	if status := pod.Object.Status.ExtendedResourceClaimStatus; status != nil {
		claim, known := b.view.DeviceClaims.Get(pod.Object.Namespace, status.ResourceClaimName)
		if known && claim.DeletionTimestamp == nil && claim.Status.Allocation != nil && resourceclaim.IsForPod(pod.Object, claim, false) == nil {
			e.made = claim
		}
	}
	return e
}

// on returns what the pod must claim on a node.
func (e *extended) on(n *placement.Node) *extendedClaim {
	var claimed []string
	for name := range e.classes {
		if n.Allocatable.Scalar[name] == 0 || e.made != nil {
			claimed = append(claimed, string(name))
		}
	}
	slices.Sort(claimed)
	key := strings.Join(claimed, ",")
	if known := e.claims[key]; known != nil {
		return known
	}
	c := &extendedClaim{takes: e.pod.Requests}
	if len(claimed) > 0 {
		c.takes.Scalar = maps.Clone(c.takes.Scalar)
		requests := []resourcev1.DeviceRequest{}
		for _, name := range claimed {
			delete(c.takes.Scalar, corev1.ResourceName(name))
			more, of := requestsFor(&e.pod.Object.Spec, corev1.ResourceName(name), e.classes[corev1.ResourceName(name)])
			requests, c.of = append(requests, more...), append(c.of, of...)
		}
		if e.made == nil {
			slices.SortFunc(requests, func(a, b resourcev1.DeviceRequest) int { return strings.Compare(a.Name, b.Name) })
			c.claim = e.newClaim(requests)
		}
	}
	e.claims[key] = c
	return c
}

// maxClaimBase leaves room for the rest of a generated name.
const maxClaimBase = 253 - 5

func (e *extended) newClaim(requests []resourcev1.DeviceRequest) *resourcev1.ResourceClaim {
	pod := e.pod.Object
	base := pod.Name + "-extended-resources-"
	claim := &resourcev1.ResourceClaim{ObjectMeta: metav1.ObjectMeta{
		Namespace: pod.Namespace, Name: base[:min(len(base), maxClaimBase)] + e.names.Suffix(), UID: e.names.UID(), Finalizers: []string{resourcev1.Finalizer},
		Annotations:     map[string]string{resourcev1.ExtendedResourceClaimAnnotation: "true"},
		OwnerReferences: []metav1.OwnerReference{{APIVersion: "v1", Kind: "Pod", Name: pod.Name, UID: pod.UID, Controller: new(true)}},
	}}
	claim.Spec.Devices.Requests = requests
	return claim
}

// asking is a container that requests devices of one class.
type asking struct {
	*corev1.Container
	request string // the name that its own request would have
	count   int64
	ends    bool // an init container that exits before the later containers start
}

// requestsFor returns the device requests for one resource, and which of them each container uses. Containers that run concurrently have
// one request each. An init container that exits reuses the requests of the containers that start after it; one extra request covers the
// shortfall of all such init containers. Names and order are those of upstream's scheduler, because drivers and users see them.
func requestsFor(spec *corev1.PodSpec, name corev1.ResourceName, class string) (requests []resourcev1.DeviceRequest, of []corev1.ContainerExtendedResourceRequest) {
	all := askingFor(spec, name)
	uses := func(a *asking, request string) {
		of = append(of, corev1.ContainerExtendedResourceRequest{ContainerName: a.Name, ResourceName: string(name), RequestName: request})
	}
	request := func(called string, n int64) {
		requests = append(requests, resourcev1.DeviceRequest{Name: called, Exactly: &resourcev1.ExactDeviceRequest{
			DeviceClassName: class, AllocationMode: resourcev1.DeviceAllocationModeExactCount, Count: n,
		}})
	}
	for i := range all {
		if !all[i].ends {
			request(all[i].request, all[i].count)
			uses(&all[i], all[i].request)
		}
	}
	// missing is, per init container, how many devices it needs beyond those of the later containers. most is the one with the largest shortfall.
	missing, most := make([]int64, len(all)), -1
	for i := range all {
		if !all[i].ends {
			continue
		}
		missing[i] = all[i].count
		for _, later := range all[i:] {
			if !later.ends {
				missing[i] -= later.count
			}
		}
		if missing[i] > 0 && (most < 0 || missing[i] > missing[most]) {
			most = i
		}
	}
	if most >= 0 {
		request(all[most].request, missing[most])
	}
	for i := range all {
		if !all[i].ends {
			continue
		}
		left := all[i].count
		for j := i; j < len(all) && left > 0; j++ {
			if !all[j].ends {
				uses(&all[i], all[j].request)
				left -= all[j].count
			}
		}
		if left > 0 {
			uses(&all[i], all[most].request)
		}
	}
	return requests, of
}

// askingFor lists the containers that request a resource, in start order.
func askingFor(spec *corev1.PodSpec, name corev1.ResourceName) []asking {
	var all []asking
	add := func(c *corev1.Container, index int, ends bool) {
		amount := c.Resources.Requests[name]
		if amount.Value() <= 0 {
			return
		}
		among, _ := slices.BinarySearch(slices.Sorted(maps.Keys(c.Resources.Requests)), name)
		all = append(all, asking{Container: c, request: fmt.Sprintf("container-%d-request-%d", index, among), count: amount.Value(), ends: ends})
	}
	for i := range spec.InitContainers {
		c := &spec.InitContainers[i]
		add(c, i, c.RestartPolicy == nil || *c.RestartPolicy != corev1.ContainerRestartPolicyAlways)
	}
	for i := range spec.Containers {
		add(&spec.Containers[i], len(spec.InitContainers)+i, false)
	}
	return all
}
