package replvol

import "slices"

// Far is the rank of a host that would have rank r, if it were near the volume's pod.
func (r Rank) Far() Rank {
	if r == Unsuitable {
		return DistantUnsuitable
	}
	return max(r, Distant)
}

// bringNear adds a replica on a better host, if a volume that wants near replicas has a distant one. drop removes the distant replica once the new
// one is in sync.
func (p *planner) bringNear(v *Volume) Step {
	if !v.Near || v.UsedOn == "" || !p.settled(v) {
		return Step{}
	}
	if h, _ := p.choose(v); h != nil && p.nearer(v, h.ID) {
		return p.add(v, h, "a replica is far from the pod")
	}
	return Step{}
}

// nearer reports whether a host is a better place than that of a distant replica.
func (p *planner) nearer(v *Volume, host string) bool {
	return v.Near && slices.ContainsFunc(v.Copies, func(c Copy) bool {
		rank := v.rank(c.Host)
		return (rank == Distant || rank == DistantUnsuitable) && p.rank(v, host) < rank
	})
}
