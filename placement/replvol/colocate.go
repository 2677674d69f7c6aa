package replvol

import (
	"cmp"
	"slices"
)

// A pod fails over only to a host that has all of its volumes, so the planner keeps the volumes of one pod on the same hosts.
//
// It moves a replica only to a host that holds more bytes of the pod's other volumes, and one replica of a pod at a time. Each move increases
// the sum, over all hosts and pairs of volumes that meet there, of the product of their sizes. So moves end.

// siblings are the other volumes of a volume's pod.
func (p *planner) siblings(v *Volume) []*Volume {
	return slices.DeleteFunc(slices.Clone(p.byPod[v.Pod]), func(other *Volume) bool { return other == v })
}

// siblingBytes is the size of the siblings that have a replica on a host, including replicas added by this plan.
func (p *planner) siblingBytes(v *Volume, host string) (bytes int64) {
	for _, other := range p.byPod[v.Pod] {
		if other != v && slices.ContainsFunc(other.Copies, func(c Copy) bool { return c.Host == host && p.lost(c) == "" }) {
			bytes += other.Size
		}
	}
	return bytes
}

// shortfall is 0 if a host has capacity for all volumes of the pod that it lacks, and 1 otherwise.
func (p *planner) shortfall(v *Volume, h *host) int {
	var missing int64
	for _, one := range p.byPod[v.Pod] {
		if !one.isOn(h.ID) {
			missing += one.Size
		}
	}
	if missing > h.Free {
		return 1
	}
	return 0
}

// rank is the volume's own rank of a host, raised for a host that has a sibling, and lowered for a degraded one.
func (p *planner) rank(v *Volume, host string) Rank {
	rank := v.rank(host)
	if p.byID[host].Degraded {
		return Forbidden // only for the order: a replica there is better than none
	}
	if rank == Suitable && p.siblingBytes(v, host) > 0 {
		return Beside
	}
	return rank
}

// closer reports whether a host is a better place than that of one of the volume's replicas, because it has more of the siblings.
func (p *planner) closer(v *Volume, host string) bool {
	bytes := p.siblingBytes(v, host)
	return bytes > 0 && v.rank(host) <= Suitable && slices.ContainsFunc(v.Copies, func(c Copy) bool {
		return c.Host != host && c.Host != v.UsedOn && p.siblingBytes(v, c.Host) < bytes
	})
}

// settled reports whether a volume has exactly the replicas that it should have, all in sync.
func (p *planner) settled(v *Volume) bool {
	return len(v.Copies) == max(v.Want, 1) && !slices.ContainsFunc(v.Copies, func(c Copy) bool { return !p.isSource(c) || p.lost(c) != "" })
}

// colocate adds a replica next to a volume's siblings, if the pod's volumes have drifted apart. drop removes the surplus once it is in sync.
func (p *planner) colocate(v *Volume) Step {
	siblings := p.siblings(v)
	if len(siblings) == 0 || !p.settled(v) || slices.ContainsFunc(siblings, func(other *Volume) bool { return !p.settled(other) }) {
		return Step{}
	}
	var best *host
	for i := range p.hosts {
		h := &p.hosts[i]
		if v.isOn(h.ID) || h.filling >= p.Filling || !p.closer(v, h.ID) || p.refuses(h.ID, v) != "" {
			continue
		}
		if best == nil || cmp.Less(p.siblingBytes(v, best.ID), p.siblingBytes(v, h.ID)) {
			best = h
		}
	}
	if best == nil {
		return Step{}
	}
	return p.add(v, best, "the pod's other volumes are there")
}
