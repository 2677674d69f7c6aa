package api_test

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"testing"

	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/watch"
)

// TestTheMainSliceIsNamedAfterTheService begins with the slices of an old data directory, which has no main slice, and changes the ports. A
// watcher, such as a node's proxy, never sees the Service without a peer that stays.
func TestTheMainSliceIsNamedAfterTheService(t *testing.T) {
	client := admin.DiscoveryV1().EndpointSlices("default")
	ofService := metav1.ListOptions{LabelSelector: "kubernetes.io/service-name=kubernetes"}
	endpoints := func(s *discoveryv1.EndpointSlice) (all []string) {
		for _, e := range s.Endpoints {
			all = append(all, fmt.Sprintf("%s:%d", e.Addresses[0], *s.Ports[0].Port))
		}
		return all
	}
	// read returns the stored slices, and the list's version.
	read := func() (map[string][]string, string) {
		list := must(client.List(t.Context(), ofService))(t)
		stored := map[string][]string{}
		for i := range list.Items {
			stored[list.Items[i].Name] = endpoints(&list.Items[i])
		}
		return stored, list.ResourceVersion
	}
	set := func(peers ...string) map[string][]string {
		var all []netip.AddrPort
		for _, peer := range peers {
			all = append(all, netip.MustParseAddrPort(peer))
		}
		if err := shared.Server.SetKubernetesEndpoints(t.Context(), all); err != nil {
			t.Fatal(err)
		}
		stored, _ := read()
		return stored
	}
	const a, b, stays = "192.0.2.1:7443", "192.0.2.2:7443", "192.0.2.3:8443"
	set() // deletes the slices of other tests
	for port, address := range map[int]string{7443: "192.0.2.1", 8443: "192.0.2.3"} {
		kubectl(t, fmt.Sprintf(`{apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, addressType: IPv4, ports: [{name: https, port: %d}],
  metadata: {name: kubernetes-%[1]d, labels: {kubernetes.io/service-name: kubernetes}}, endpoints: [{addresses: [%s]}]}`, port, address),
			"create", "-n", "default", "-f", "-")
	}
	seen, version := read()
	// A user has worked around the missing name.
	kubectl(t, `{apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, metadata: {name: kubernetes}, addressType: IPv6}`, "create", "-n", "default", "-f", "-")
	from := ofService
	from.ResourceVersion = version
	watcher := must(client.Watch(t.Context(), from))(t)
	defer watcher.Stop()

	for _, step := range []struct {
		name  string
		peers []string
		want  map[string][]string
	}{
		{"upgraded", []string{a, stays}, map[string][]string{"kubernetes": {a}, "kubernetes-8443": {stays}}},
		{"the port is gone", []string{stays}, map[string][]string{"kubernetes": {stays}}},
		{"the port stays", []string{a, b, stays}, map[string][]string{"kubernetes": {stays}, "kubernetes-7443": {a, b}}},
		{"the other port is gone", []string{stays}, map[string][]string{"kubernetes": {stays}}},
	} {
		if stored := set(step.peers...); !maps.EqualFunc(stored, step.want, slices.Equal) {
			t.Fatalf("%s: %v, want %v", step.name, stored, step.want)
		}
		for !maps.EqualFunc(seen, step.want, slices.Equal) {
			event := <-watcher.ResultChan()
			slice := event.Object.(*discoveryv1.EndpointSlice)
			seen[slice.Name] = endpoints(slice)
			if event.Type == watch.Deleted {
				delete(seen, slice.Name)
			}
			if !strings.Contains(fmt.Sprint(seen), stays) {
				t.Fatalf("%s: a watcher sees only %v", step.name, seen)
			}
		}
	}

	var many []string
	for i := range 150 {
		many = append(many, fmt.Sprintf("10.1.0.%d:7443", 1+i))
	}
	set(many...)
	if stored := set(many[100:]...); len(stored) != 1 || len(stored["kubernetes"]) != 50 {
		t.Errorf("after the peers of the main slice have left: %v", stored)
	}
}
