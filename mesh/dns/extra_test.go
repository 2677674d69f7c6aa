package dns

import (
	"slices"
	"strings"
	"testing"

	"github.com/miekg/dns"
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	"k8s.io/apimachinery/pkg/types"

	"shoal/internal/rules/annotations"
	"shoal/mesh/dns/compile"
	"shoal/mesh/services"
)

func TestExtraNames(t *testing.T) {
	zone, index := NewZone(), compile.NewIndex(testDomain)
	named := func(name, address, names string) *corev1.Service {
		s := service(name, func(s *corev1.ServiceSpec) { s.ClusterIP = address })
		s.Annotations = map[string]string{annotations.Names: names}
		return s
	}
	// after applies a batch, and checks the addresses of names in the namespace default.
	after := func(b services.Batch, want map[string]string) {
		t.Helper()
		zone = zone.With(index.Update(b))
		for name, addresses := range want {
			var reply dns.Msg
			answer(zone, testDomain, dns.Question{Name: name + ".default.svc." + testDomain, Qtype: dns.TypeA}, &reply)
			var got []string
			for _, rr := range reply.Answer {
				got = append(got, rr.(*dns.A).A.String())
				if !strings.HasPrefix(rr.Header().Name, strings.ToLower(name)+".") {
					t.Errorf("%s has the record %s", name, rr)
				}
			}
			slices.Sort(got)
			if reply.Rcode == dns.RcodeNameError {
				got = []string{"NXDOMAIN"}
			}
			if strings.Join(got, " ") != addresses {
				t.Errorf("%s is %q, want %q", name, got, addresses)
			}
		}
	}
	db := named("plausible-db", "10.96.0.1", "Plausible_DB, cache, shared, api.example.com, db-0.db, bad..name")
	after(services.Batch{Services: []*corev1.Service{db, named("other", "10.96.0.2", "shared")}}, map[string]string{
		"plausible_db": "10.96.0.1", "PLAUSIBLE_DB": "10.96.0.1", "plausible-db": "10.96.0.1", "cache": "10.96.0.1", "db-0.db": "10.96.0.1",
		"shared": "10.96.0.1 10.96.0.2", "api.example.com": "10.96.0.1",
		"example.com": "NXDOMAIN", // at "no data", musl would stop searching and never ask for the public name
	})

	pod := discoveryv1.Endpoint{Addresses: []string{"10.32.7.2"}, Hostname: new("db-0")}
	after(services.Batch{Services: []*corev1.Service{named("cache", "10.96.0.3", ""), named("db", corev1.ClusterIPNone, "pods")}},
		map[string]string{"cache": "10.96.0.3", "db-0.db": "NXDOMAIN", "pods": ""})
	after(services.Batch{Slices: []*discoveryv1.EndpointSlice{slice("db", pod)}}, map[string]string{"db-0.db": "10.32.7.2", "pods": "10.32.7.2"})
	after(services.Batch{RemovedServices: []types.NamespacedName{{Namespace: "default", Name: "cache"}, {Namespace: "default", Name: "other"}}},
		map[string]string{"cache": "10.96.0.1", "shared": "10.96.0.1"})
	after(services.Batch{Services: []*corev1.Service{named("plausible-db", "10.96.0.1", "")}}, map[string]string{"plausible_db": "NXDOMAIN"})
	after(services.Batch{Full: true}, map[string]string{"pods": "NXDOMAIN"})
}
