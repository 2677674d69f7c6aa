package api

import (
	"context"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	apiequality "k8s.io/apimachinery/pkg/api/equality"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	discoveryclient "k8s.io/client-go/kubernetes/typed/discovery/v1"

	"shoal/internal/order"
)

// SetKubernetesEndpoints sets the endpoints of the kubernetes Service to the given peers. The meta leader calls it when the set of ready
// peers changes. It writes nothing if they are unchanged.
func (s *Server) SetKubernetesEndpoints(ctx context.Context, peers []netip.AddrPort) error {
	ports := map[uint16][]netip.Addr{}
	for _, p := range peers {
		ports[p.Port()] = append(ports[p.Port()], p.Addr().Unmap())
	}
	for _, addresses := range ports {
		slices.SortFunc(addresses, netip.Addr.Compare)
	}
	if err := s.setKubernetesSlices(ctx, ports); err != nil {
		return fmt.Errorf("endpoint slices of the kubernetes Service: %w", err)
	}
	if err := s.setKubernetesEndpoints(ctx, ports); err != nil {
		return fmt.Errorf("endpoints of the kubernetes Service: %w", err)
	}
	return nil
}

// setKubernetesSlices keeps separate slices for each port, because a slice's ports apply to all its addresses. It deletes last, so a peer that moves
// to another slice is always in one.
func (s *Server) setKubernetesSlices(ctx context.Context, ports map[uint16][]netip.Addr) error {
	client := s.client.DiscoveryV1().EndpointSlices(metav1.NamespaceDefault)
	list, err := client.List(ctx, metav1.ListOptions{LabelSelector: discoveryv1.LabelServiceName + "=" + KubernetesService})
	if err != nil {
		return err
	}
	have := map[string]*discoveryv1.EndpointSlice{}
	for i := range list.Items {
		have[list.Items[i].Name] = &list.Items[i]
	}
	main := mainPort(ports, have[KubernetesService])
	for _, want := range kubernetesSlices(ports, main, have) {
		if err := writeSlice(ctx, client, have[want.Name], want); err != nil {
			return err
		}
		delete(have, want.Name)
	}
	for name := range have {
		if err := client.Delete(ctx, name, metav1.DeleteOptions{}); err != nil && !apierrors.IsNotFound(err) {
			return err
		}
	}
	return nil
}

// writeSlice stores want. old is the Service's slice of that name, or nil. Like kube-apiserver, writeSlice takes over a slice that a user has
// created under that name.
func writeSlice(ctx context.Context, client discoveryclient.EndpointSliceInterface, old, want *discoveryv1.EndpointSlice) error {
	if old == nil {
		_, err := client.Create(ctx, want, metav1.CreateOptions{})
		if !apierrors.IsAlreadyExists(err) {
			return err
		}
		old, err = client.Get(ctx, want.Name, metav1.GetOptions{})
		if err != nil {
			return err
		}
	}
	if old.AddressType != want.AddressType { // immutable
		if err := client.Delete(ctx, old.Name, metav1.DeleteOptions{}); err != nil {
			return err
		}
		_, err := client.Create(ctx, want, metav1.CreateOptions{})
		return err
	}
	next := old.DeepCopy()
	next.Labels = labels.Merge(old.Labels, want.Labels)
	next.Ports = want.Ports
	next.Endpoints = want.Endpoints
	if apiequality.Semantic.DeepEqual(old, next) {
		return nil
	}
	_, err := client.Update(ctx, next, metav1.UpdateOptions{})
	return err
}

// mainPort returns the port of the main slice, which is named after the Service as in Kubernetes. The slice keeps its port while a peer has it.
// Otherwise it gets the port of most peers. current may be nil.
func mainPort(ports map[uint16][]netip.Addr, current *discoveryv1.EndpointSlice) (main uint16) {
	if port := portOf(current); len(ports[port]) > 0 {
		return port
	}
	for _, port := range slices.Sorted(maps.Keys(ports)) {
		if len(ports[port]) > len(ports[main]) {
			main = port
		}
	}
	return main
}

// portOf returns a slice's port, or 0.
func portOf(slice *discoveryv1.EndpointSlice) uint16 {
	if slice == nil || len(slice.Ports) == 0 || slice.Ports[0].Port == nil {
		return 0
	}
	return uint16(*slice.Ports[0].Port)
}

// peersPerSlice is the slice size of Kubernetes' controller. The API allows at most 1,000, and every peer reads a changed slice in full.
const peersPerSlice = 100

// kubernetesSlices keeps each peer in its current slice, and puts new peers into the first slice with space. The first slice of the port
// main is the main slice. It is pure.
func kubernetesSlices(ports map[uint16][]netip.Addr, main uint16, have map[string]*discoveryv1.EndpointSlice) (want []*discoveryv1.EndpointSlice) {
	for port, addresses := range ports {
		was := map[string]int{}
		for _, slice := range have {
			if index, ok := kubernetesSliceIndex(port, slice); ok {
				for _, e := range slice.Endpoints[:min(len(slice.Endpoints), peersPerSlice)] {
					was[strings.Join(e.Addresses, ",")] = index
				}
			}
		}
		parts := map[int][]netip.Addr{}
		var others []netip.Addr
		for _, a := range addresses {
			if index, ok := was[a.String()]; ok {
				parts[index] = append(parts[index], a)
			} else {
				others = append(others, a)
			}
		}
		for index := 0; len(others) > 0; index++ {
			if n := min(peersPerSlice-len(parts[index]), len(others)); n > 0 {
				parts[index], others = append(parts[index], others[:n]...), others[n:]
				slices.SortFunc(parts[index], netip.Addr.Compare)
			}
		}
		first := slices.Min(slices.Collect(maps.Keys(parts))) // above 0 if all peers of the first slice have left
		for index, part := range parts {
			name := kubernetesSliceName(port, index)
			if port == main && index == first {
				name = KubernetesService
			}
			want = append(want, kubernetesSlice(name, port, part))
		}
	}
	return want
}

// kubernetesSliceName returns kubernetes-7443 for a port's first slice, then kubernetes-7443-1, and so on.
func kubernetesSliceName(port uint16, index int) string {
	if index == 0 {
		return fmt.Sprintf("%s-%d", KubernetesService, port)
	}
	return fmt.Sprintf("%s-%d-%d", KubernetesService, port, index)
}

func kubernetesSliceIndex(port uint16, slice *discoveryv1.EndpointSlice) (index int, ok bool) {
	if slice.Name == KubernetesService {
		return 0, portOf(slice) == port
	}
	index, _ = strconv.Atoi(strings.TrimPrefix(slice.Name, kubernetesSliceName(port, 0)+"-")) // the first has no number
	return index, slice.Name == kubernetesSliceName(port, index)
}

func kubernetesSlice(sliceName string, port uint16, addresses []netip.Addr) *discoveryv1.EndpointSlice {
	name, protocol, number, ready := "https", corev1.ProtocolTCP, int32(port), true
	slice := &discoveryv1.EndpointSlice{
		ObjectMeta: metav1.ObjectMeta{
			Name: sliceName, Namespace: metav1.NamespaceDefault,
			Labels: map[string]string{discoveryv1.LabelServiceName: KubernetesService},
		},
		AddressType: discoveryv1.AddressTypeIPv4,
		Ports:       []discoveryv1.EndpointPort{{Name: &name, Protocol: &protocol, Port: &number}},
	}
	for _, a := range addresses {
		if a.Is6() {
			slice.AddressType = discoveryv1.AddressTypeIPv6
		}
		slice.Endpoints = append(slice.Endpoints, discoveryv1.Endpoint{
			Addresses: []string{a.String()}, Conditions: discoveryv1.EndpointConditions{Ready: &ready},
		})
	}
	return slice
}

// setKubernetesEndpoints maintains the Endpoints object too. It is deprecated, but clients that predate EndpointSlices find the API through
// it, and kube-apiserver also writes it.
//
//nolint:staticcheck // see above
func (s *Server) setKubernetesEndpoints(ctx context.Context, ports map[uint16][]netip.Addr) error {
	client := s.client.CoreV1().Endpoints(metav1.NamespaceDefault)
	subsets := kubernetesSubsets(ports)
	old, err := client.Get(ctx, KubernetesService, metav1.GetOptions{})
	switch {
	case apierrors.IsNotFound(err):
		_, err = client.Create(ctx, &corev1.Endpoints{
			ObjectMeta: metav1.ObjectMeta{
				Name: KubernetesService, Namespace: metav1.NamespaceDefault,
				Labels: map[string]string{discoveryv1.LabelSkipMirror: "true"},
			},
			Subsets: subsets,
		}, metav1.CreateOptions{})
	case err == nil && !apiequality.Semantic.DeepEqual(old.Subsets, subsets):
		old.Subsets = subsets
		_, err = client.Update(ctx, old, metav1.UpdateOptions{})
	}
	return err
}

//nolint:staticcheck // of Endpoints, see setKubernetesEndpoints
func kubernetesSubsets(ports map[uint16][]netip.Addr) []corev1.EndpointSubset {
	var subsets []corev1.EndpointSubset
	for port, addresses := range ports {
		subset := corev1.EndpointSubset{Ports: []corev1.EndpointPort{{Name: "https", Protocol: corev1.ProtocolTCP, Port: int32(port)}}}
		for _, a := range addresses {
			subset.Addresses = append(subset.Addresses, corev1.EndpointAddress{IP: a.String()})
		}
		subsets = append(subsets, subset)
	}
	order.By(subsets, func(a, b *corev1.EndpointSubset) int { return int(a.Ports[0].Port - b.Ports[0].Port) })
	return subsets
}
