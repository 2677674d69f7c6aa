package setup

import (
	"net/netip"
	"strings"
	"testing"

	"shoal/cli/client/setup/hostcheck"
	"shoal/internal/cidrs"
)

// routes makes a host report the default CIDRs and a route.
func (s *site) routes(name, prefix string) {
	s.report(name, func(r *hostcheck.Report) {
		r.PodCIDR = netip.MustParsePrefix("10.32.0.0/12")
		r.ServiceCIDR = netip.MustParsePrefix("10.96.0.0/16")
		r.Uses = []cidrs.Use{{Prefix: netip.MustParsePrefix(prefix), What: "route to " + prefix}}
	})
}

func TestCIDRsStayTheDefaults(t *testing.T) {
	s := newSite(t, "a", "b")
	s.routes("a", "192.168.77.0/24")
	s.routes("b", "0.0.0.0/1")
	s.setup("a b")
	if all := s.read("a/commands") + s.read("a/etc/shoal/peer.yaml") + s.read("b/etc/shoal/peer.yaml"); strings.Contains(all, "-cidr") {
		t.Errorf("a CIDR was set:\n%s", all)
	}
}

func TestCIDRsAvoidTheHostsNetworks(t *testing.T) {
	s := newSite(t, "a", "b", "c")
	s.routes("a", "192.168.77.0/24")
	s.routes("b", "10.40.1.0/24")
	s.write("b/login", `export SSH_CONNECTION="10.96.0.5 50000 10.40.1.21 22"`)
	s.wants(s.setup("a anna@b"), "pods get 10.48.0.0/12, and Services 10.97.0.0/16")
	s.formed("a", "b")
	const lines = "\ncluster-cidr: 10.48.0.0/12\nservice-cidr: 10.97.0.0/16"
	for _, name := range []string{"a", "b"} {
		s.wants(s.read(name+"/etc/shoal/peer.yaml"), lines)
		s.wants(s.read(name+"/commands"), "check-host --cluster-cidr 10.48.0.0/12 --service-cidr 10.97.0.0/16")
	}

	s.write("a/var/lib/shoal/identity/identity.json",
		`{"clusterID": "of-a", "name": "a", "clusterCIDR": "10.48.0.0/12", "serviceCIDR": "10.97.0.0/16"}`)
	s.routes("c", "10.50.0.0/24")
	s.refuses("a c", "c: its route to 10.50.0.0/24 collides with the cluster's CIDR 10.48.0.0/12")
	s.routes("c", "10.40.1.0/24")
	s.setup("a c")
	s.wants(s.read("c/etc/shoal/peer.yaml"), lines)
}

func TestCIDRsOfTheUserAreNotReplaced(t *testing.T) {
	s := newSite(t, "a")
	s.routes("a", "10.40.1.0/24")
	s.write("a/etc/shoal/peer.yaml", "cluster-cidr: 10.32.0.0/12")
	s.refuses("a", "a: its route to 10.40.1.0/24 collides with the CIDR 10.32.0.0/12")
}

func TestCIDRsOfIPv6AreCompared(t *testing.T) {
	s := newSite(t, "a", "b")
	s.setup("a")
	s.write("a/var/lib/shoal/host.json", `{"secondPods": "fd32::/64", "secondServices": "fd96::/112"}`)
	s.routes("b", "fd32::/64")
	s.refuses("a b", "b: its route to fd32::/64 collides with the cluster's CIDR fd32::/64")
}
