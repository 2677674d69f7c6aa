package adminserver

import (
	"net/netip"

	"shoal/internal/cidrs"
	"shoal/peer/health/problems"
	"shoal/peer/host/hostnet"
)

// collisionNotes names what this host uses inside the pod and Service CIDRs.
func (s State) collisionNotes() (notes []string) {
	if s.Witness || !s.Firewall.Pods.IsValid() { // neither a witness nor a simulated machine adds routes
		return nil
	}
	uses, err := hostnet.Uses()
	if err != nil {
		s.Firewall.Log.Info("could not compare the host's networks with the cluster's CIDRs", "error", err)
	}
	cluster := s.Self.Cluster()
	for _, cidr := range []netip.Prefix{cluster.ClusterCIDR, cluster.ServiceCIDR} {
		if use, collides := cidrs.Collision(cidr, uses); collides {
			notes = append(notes, problems.Collision.Say(use.What, cidr))
		}
	}
	return notes
}
