package model

import (
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	"k8s.io/utils/ptr"
)

// A decoded EndpointSlice or Endpoints repeats values from its pods and nodes. Sharing those values cuts the memory per address to a third, and more
// than halves the objects per pod that the garbage collector visits. Stored objects are immutable, so sharing is safe.
var (
	isTrue, isFalse = ptr.To(true), ptr.To(false)
	kindPod         = "Pod"
)

// shareSlice makes a slice's endpoints share their values with the pods and nodes.
func (s *shard) shareSlice(slice *discoveryv1.EndpointSlice) {
	for i := range slice.Endpoints {
		e := &slice.Endpoints[i]
		e.Conditions.Ready, e.Conditions.Serving = sharedBool(e.Conditions.Ready), sharedBool(e.Conditions.Serving)
		e.Conditions.Terminating = sharedBool(e.Conditions.Terminating)
		if n := s.model.byName[ptr.Deref(e.NodeName, "")]; n != nil {
			e.NodeName = &n.name
			if e.Zone != nil && *e.Zone == n.zone {
				e.Zone = &n.zone
			}
		}
		if pod := s.shareTarget(e.TargetRef); pod != nil && len(e.Addresses) == 1 && e.Addresses[0] == pod.Status.PodIP {
			e.Addresses[0] = pod.Status.PodIP
		}
	}
}

// shareEndpoints is shareSlice for an Endpoints object.
func (s *shard) shareEndpoints(endpoints *corev1.Endpoints) { //nolint:staticcheck // still written for old clients
	for i := range endpoints.Subsets {
		subset := &endpoints.Subsets[i]
		for _, addresses := range [][]corev1.EndpointAddress{subset.Addresses, subset.NotReadyAddresses} { //nolint:staticcheck // as above
			for k := range addresses {
				address := &addresses[k]
				if n := s.model.byName[ptr.Deref(address.NodeName, "")]; n != nil {
					address.NodeName = &n.name
				}
				if pod := s.shareTarget(address.TargetRef); pod != nil && address.IP == pod.Status.PodIP {
					address.IP = pod.Status.PodIP
				}
			}
		}
	}
}

// shareTarget makes a reference share the names of its stored pod, and returns that pod, or nil.
func (s *shard) shareTarget(to *corev1.ObjectReference) *corev1.Pod {
	if to == nil || to.Kind != kindPod {
		return nil
	}
	to.Kind = kindPod
	pod, ok := s.objects[podPrefix+to.Namespace+"/"+to.Name].(*corev1.Pod)
	if !ok || pod.UID != to.UID {
		return nil
	}
	to.Namespace, to.Name, to.UID = pod.Namespace, pod.Name, pod.UID
	return pod
}

// sharedBool returns a shared pointer to the value of b.
func sharedBool(b *bool) *bool {
	switch {
	case b == nil:
		return nil
	case *b:
		return isTrue
	}
	return isFalse
}
