package dataplane

import (
	"cmp"
	"encoding/json"
	"io"
	"log/slog"
	"maps"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"shoal/mesh/membership"
	"shoal/mesh/services"
)

func member(id, name string, status membership.Status) membership.Member {
	return membership.Member{PeerID: id, Name: name, Status: status, Address: netip.MustParseAddrPort("192.0.2.1:7443"), Tags: membership.Tags{Announces: true}}
}

func TestSilentNodes(t *testing.T) {
	members := []membership.Member{
		member("1", "a", membership.Alive), member("2", "b", membership.Failed), member("3", "c", membership.Failed), member("4", "d", membership.Left),
		member("5", "e", membership.Failed), member("6", "e", membership.Alive), // a new peer under an old name
	}
	for restarting, want := range map[string]string{"": "b c", "c": "b", "a": "b c"} {
		silent, waited := silentNodes(members, map[string]bool{restarting: true})
		if got := strings.Join(slices.Sorted(maps.Keys(silent)), " "); got != want || waited != (restarting == "c") {
			t.Errorf("while %q restarts, silent are %q, waited %t; want %q", restarting, got, waited, want)
		}
	}
}

func TestCandidates(t *testing.T) {
	both := member("2", "b", membership.Alive)
	both.Tags.Both = true
	old := member("7", "g", membership.Alive)
	old.Tags.Announces = false // a witness, or a peer behind NAT
	members := []membership.Member{
		member("1", "a", membership.Alive), both, member("3", "c", membership.Failed), member("4", "d", membership.Left), old,
	}
	for name, c := range map[string]struct {
		holder               string
		restarting, excluded string
		serving              map[string]int
		address              string
		want                 string
	}{
		"those that live":                       {want: "1 2"},
		"of the other IP version":               {address: "2001:db8::1", want: "2"},
		"the holder is back in a moment":        {holder: "3", restarting: "c", want: "1 2 3"},
		"another is":                            {holder: "1", restarting: "c", want: "1 2"},
		"one gets no traffic from outside":      {excluded: "a", want: "2"},
		"one has endpoints":                     {serving: map[string]int{"b": 1, "g": 1}, want: "2"},
		"only the lost one has, so all refuse":  {serving: map[string]int{"c": 1}, want: "1 2"},
		"one that has left is not waited for":   {holder: "4", restarting: "d", want: "1 2"},
		"the one with endpoints is restarting ": {holder: "3", restarting: "c", serving: map[string]int{"c": 1}, want: "3"},
	} {
		got := candidates(netip.MustParseAddr(cmp.Or(c.address, "192.0.2.200")), members, c.holder, map[string]bool{c.restarting: true}, map[string]bool{c.excluded: true}, c.serving)
		if strings.Join(got, " ") != c.want {
			t.Errorf("%s: %v, want %s", name, got, c.want)
		}
	}
}

// TestHealthChecks sends the requests of an external load balancer.
func TestHealthChecks(t *testing.T) {
	key := types.NamespacedName{Namespace: "shop", Name: "web"}
	port := int32(38211)
	service := &corev1.Service{ObjectMeta: metav1.ObjectMeta{Namespace: key.Namespace, Name: key.Name}, Spec: corev1.ServiceSpec{
		Type: corev1.ServiceTypeLoadBalancer, ExternalTrafficPolicy: corev1.ServiceExternalTrafficPolicyLocal, HealthCheckNodePort: port,
	}}
	slice := func(node string, ready bool) *discoveryv1.EndpointSlice {
		return &discoveryv1.EndpointSlice{
			ObjectMeta:  metav1.ObjectMeta{Namespace: key.Namespace, Name: "web-1", Labels: map[string]string{discoveryv1.LabelServiceName: key.Name}},
			AddressType: discoveryv1.AddressTypeIPv4,
			Endpoints: []discoveryv1.Endpoint{{
				Addresses: []string{"10.32.0.2"}, NodeName: new(node), Conditions: discoveryv1.EndpointConditions{Ready: new(ready)},
			}},
		}
	}
	index := services.NewIndex()
	checks := &HealthChecks{Node: "n1", Addresses: []netip.Addr{netip.MustParseAddr("127.0.0.1"), netip.MustParseAddr("::1")}, Service: index.Get, Log: slog.New(slog.DiscardHandler)}
	defer checks.Close()
	change := func(batch services.Batch) { index.Update(batch); checks.ServicesChanged(batch) }
	urls := []string{"http://127.0.0.1:38211/", "http://[::1]:38211/"}
	for i, step := range []struct {
		what  string
		batch services.Batch
		code  int
		local int
	}{
		{"an endpoint here", services.Batch{Full: true, Services: []*corev1.Service{service}, Slices: []*discoveryv1.EndpointSlice{slice("n1", true)}}, 200, 1},
		{"elsewhere", services.Batch{Slices: []*discoveryv1.EndpointSlice{slice("n2", true)}}, 503, 0},
		{"here, and not ready", services.Batch{Slices: []*discoveryv1.EndpointSlice{slice("n1", false)}}, 503, 0},
	} {
		change(step.batch)
		response, err := http.Get(urls[i%len(urls)])
		if err != nil {
			t.Fatal(step.what, err)
		}
		body, err := io.ReadAll(response.Body)
		response.Body.Close()
		var answer healthResponse
		if err != nil || json.Unmarshal(body, &answer) != nil || answer.Service.Name != "web" || answer.Service.Namespace != "shop" || answer.LocalEndpoints != step.local {
			t.Errorf("%s: %s, %v", step.what, body, err)
		}
		if weight := response.Header.Get("X-Load-Balancing-Endpoint-Weight"); response.StatusCode != step.code || weight != map[bool]string{true: "1", false: "0"}[step.local > 0] {
			t.Errorf("%s: %d with weight %s, want %d", step.what, response.StatusCode, weight, step.code)
		}
	}
	change(services.Batch{RemovedServices: []types.NamespacedName{key}})
	if response, err := http.Get(urls[0]); err == nil {
		response.Body.Close()
		t.Error("the Service is gone, and its port is open")
	}
}
