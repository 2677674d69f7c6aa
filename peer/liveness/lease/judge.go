package lease

import (
	"time"

	"shoal/internal/guest"
	"shoal/placement"
	"shoal/placement/repair"
)

// Judge is what the leader of the meta shard concludes from the leases. It has one owner.
type Judge struct {
	// Since is when it took over.
	Since time.Time
	// Repair are the times after which nodes are lost.
	Repair repair.Options

	nodes repair.Judge
}

// Judgement is one look at all leases.
type Judgement struct {
	// Changes are to be written one after the other; the next look comes when all of them are in the view.
	Changes []placement.Change
	// Lost are the nodes whose renewals do not count from now on, see repair.Broken and Table.Judged, and Nodes is how many have a say in the clock.
	Lost  map[string]bool
	Nodes int
}

// Look judges the nodes of a view. renewed is the table's, and changed; patience and failed are as in Takeover. now is by the clock that the
// table goes by, wall is the same moment by the one that dates are written by.
func (j *Judge) Look(view *placement.View, renewed map[string]time.Time, restarting, failed map[string]bool, now, wall time.Time) Judgement {
	names, trusted := make([]string, 0, len(view.Slots())), 0
	for _, node := range view.Slots() {
		names = append(names, node.Name)
		if !guest.Is(node.Object) {
			trusted++
		}
	}
	Takeover{Since: j.Since, Restarting: restarting, Failed: failed, LeaseTimeout: j.Repair.LeaseTimeout}.Complete(renewed, names, now)
	if off := wall.Sub(now); off != 0 {
		for name, at := range renewed {
			renewed[name] = at.Add(off)
		}
	}
	plan := j.nodes.PlanNodes(view, renewed, j.Repair, wall)
	return Judgement{Changes: plan.Changes, Lost: repair.Broken(view, plan), Nodes: trusted}
}
