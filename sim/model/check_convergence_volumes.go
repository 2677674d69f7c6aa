package model

import (
	"fmt"
	"slices"
	"time"

	"shoal/placement/replvol"
)

// This file has the convergence checker's conditions for replicated volumes.

// flushBound is how long a flush of a healthy volume may take.
const flushBound = time.Second

func (t *tenure) stalls(now time.Duration) bool { return t.flushing && now-t.flushedAt > flushBound }

// stuckVolume describes the first volume that has not converged, or returns "".
func (m *Model) stuckVolume() string {
	if len(m.volumes) == 0 {
		return ""
	}
	able := 0
	for _, n := range m.nodes {
		if m.mustConverge(n) {
			able++
		}
	}
	for _, v := range m.volumes {
		if why := m.volumeProblem(v, able); why != "" {
			return fmt.Sprintf("volume %s %s", v.name, why)
		}
	}
	return ""
}

// mustConverge reports whether a machine is expected to do its part.
func (m *Model) mustConverge(n *node) bool {
	return n != nil && n.active() && !m.outsideCore(n) && !n.leaving && !m.lostNode(n.name)
}

// onProbation reports whether the protocol may still keep a fully resynchronized replica out of sync, because a slow disk or connection has delayed
// flushes. The extra ten seconds allow the backlog to drain.
func (m *Model) onProbation(v *volume, primary, other *node) bool {
	lateAt := max(primary.lateAt, other.lateAt)
	if lateAt == 0 || m.now-lateAt > replicaConfig.Probation+10*time.Second || primary.server == nil {
		return false
	}
	from, to := primary.server.replicaOf(v), other.server.replicaOf(v)
	return from != nil && to != nil && from.core.Lacking() == 0 && to.connTo(from.id, false) != nil
}

// volumeProblem describes how a volume differs from its desired state, or returns "". A converged volume has its wanted replicas in sync, as far as
// there are machines for them, no other replicas, and a pod that writes.
func (m *Model) volumeProblem(v *volume, able int) string {
	r, pod := v.record, m.podOf(v)
	if r == nil || r.Unsure || pod == nil || pod.Spec.NodeName == "" {
		return "has no pod, or no record that is sure"
	}
	good := 0
	for i := range r.Members {
		switch member, n := &r.Members[i], m.machineOf(&r.Members[i]); {
		case !m.mustConverge(n):
		case !member.InSync && member.Usable() && m.onProbation(v, m.byName[pod.Spec.NodeName], n):
			good++
		case !member.InSync || !member.Usable():
			return "has a replica on " + n.name + " that is neither in sync nor deleted"
		case m.storedNode(n.name).Labels[replvol.LabelPrefix+v.name] == "":
			return "has a replica on " + n.name + ", which has no label for it"
		default:
			good++
		}
	}
	if kept := len(r.Volume().Copies); good != min(r.Want, able) || kept > r.Want {
		return fmt.Sprintf("has %d replicas, %d of them in sync and reachable, and wants %d", kept, good, r.Want)
	}
	for _, n := range m.nodes {
		stray := slices.ContainsFunc(n.disk.images, func(d *image) bool { return d.volume == v && r.Member(uint32(d.id)) == nil })
		if stray && m.mustConverge(n) && !v.history.recovered { // a recovered record may never learn of a replica
			return "has left a replica on " + n.name
		}
	}
	user := r.Member(r.UsedBy)
	if user == nil || user.Node != pod.Spec.NodeName || r.Primary != user.ID || r.Seized || !m.mustConverge(m.machineOf(user)) {
		return "is not on record as that of its pod's node"
	}
	if c := m.machineOf(user).server.replicaOf(v); c == nil || c.hold != running || c.container() == nil || c.tenure.stalls(m.now) {
		return "does not answer its pod"
	}
	return ""
}
