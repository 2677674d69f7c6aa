package setup

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"

	"shoal/internal/cidrs"
)

// clusterCIDRs are the CIDRs of pods and Services, and those of IPv6 in a dual-stack cluster.
type clusterCIDRs struct {
	pods, services netip.Prefix
	ipv6           []netip.Prefix
}

// joinFlag is a flag of `peer join`, and so a key of peer.yaml.
type joinFlag struct{ name, value string }

// uses are the addresses and networks that a new host must not lose.
func (h *host) uses() []cidrs.Use {
	if !h.shell.Client.IsValid() {
		return h.report.Uses
	}
	return append(slices.Clone(h.report.Uses), cidrs.Address("SSH client", h.shell.Client))
}

// planCIDRs chooses the CIDRs of a new cluster, or takes those of the first host's cluster.
func (r *run) planCIDRs(ctx context.Context) error {
	first := r.hosts[0]
	if first.clusterID != "" {
		return r.useCIDRs(ctx, first.cidrs, "the cluster's CIDR %s, which cannot be changed")
	}
	var uses []cidrs.Use
	for _, h := range r.hosts {
		uses = append(uses, h.uses()...)
	}
	chosen := clusterCIDRs{ipv6: first.report.IPv6CIDRs}
	chosen.pods, chosen.services = cidrs.Choose(first.report.PodCIDR, first.report.ServiceCIDR, first.config.hasPodCIDR,
		first.config.hasServiceCIDR, uses)
	if chosen.pods != first.report.PodCIDR || chosen.services != first.report.ServiceCIDR {
		r.say(first, "the default CIDRs collide with the hosts' networks: pods get %s, and Services %s", chosen.pods, chosen.services)
	}
	return r.useCIDRs(ctx, chosen, "the CIDR %s: set a free cluster-cidr and service-cidr in /etc/shoal/peer.yaml of the first host")
}

// useCIDRs refuses the new hosts that collide with the CIDRs; whose is a format that names one CIDR. The other hosts get CIDRs that are not
// the defaults as flags, because a peer checks its address against those.
func (r *run) useCIDRs(ctx context.Context, c clusterCIDRs, whose string) error {
	return r.each(newHosts(r.hosts), func(h *host) error {
		var collisions []error
		for _, cidr := range append([]netip.Prefix{c.pods, c.services}, c.ipv6...) {
			if use, collides := cidrs.Collision(cidr, h.uses()); collides && !h.report.Witness { // a witness adds no routes
				collisions = append(collisions, fmt.Errorf("its %s collides with %s", use.What, fmt.Sprintf(whose, cidr)))
			}
		}
		if len(collisions) > 0 {
			return errors.Join(collisions...)
		}
		if !h.config.hasPodCIDR && c.pods != h.report.PodCIDR {
			h.flags = append(h.flags, joinFlag{"cluster-cidr", c.pods.String()})
		}
		if !h.config.hasServiceCIDR && c.services != h.report.ServiceCIDR {
			h.flags = append(h.flags, joinFlag{"service-cidr", c.services.String()})
		}
		if len(h.flags) == 0 {
			return nil
		}
		return h.examine(ctx)
	})
}
