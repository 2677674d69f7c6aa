package lease

import (
	"cmp"
	"time"

	"shoal/consensus/bugs"
	"shoal/internal/rules/guest"
	"shoal/internal/rules/nodehealth"
	"shoal/placement"
	"shoal/placement/repair"
)

// Judge decides from the times of renewals which Nodes to mark lost, for one term of the meta leader. It is not safe for concurrent use.
//
// Marking a node late never lets a pod run twice, whereas marking a live node does harm. So the judge discounts the time in which it could
// not receive renewals (see pauses), and waits longer when many nodes stop renewing together (see patience).
type Judge struct {
	// Since is when the term began.
	Since time.Time
	// Repair holds LeaseTimeout, the age at which a lease expires.
	Repair repair.Options

	nodes  repair.Judge
	pauses pauses
	// Full peers and guests are postponed separately, so that guests cannot delay the verdict on a full peer.
	peers, guests patience
	// withheld is since when the renewals of each node that has failed its health probes are refused.
	withheld map[string]time.Time
}

// NewJudge returns the judge of a term that begins now.
func NewJudge(now time.Time, options repair.Options) Judge {
	return Judge{Since: now, Repair: options, pauses: pauses{looked: now}}
}

// Judgement is the result of one call of Look.
type Judgement struct {
	// Changes must be written in order. The next Look should wait until the view reflects them.
	Changes []placement.Change
	// Lost are the nodes whose renewals are revoked from now on: see repair.Broken and Table.Judged.
	Lost map[string]bool
	// Nodes is the number of full peers, whose clocks form the median.
	Nodes int
}

// Look judges the nodes of a view. Call it every JudgeInterval, but only while renewals can arrive and be granted: a longer gap counts as a pause.
//
// renewed is a copy of the table's times, which Look modifies. restarting holds the nodes that have announced a restart, and failed the
// nodes that gossip has declared failed. now is on the table's clock. wall is the same instant on the clock that timestamps Nodes.
func (j *Judge) Look(view *placement.View, renewed map[string]time.Time, restarting, failed map[string]bool, now, wall time.Time) Judgement {
	j.withhold(view, renewed, now)
	since := j.discountPauses(renewed, now)
	names, peers := make([]string, 0, len(view.Slots())), 0
	quiet, heard := map[string]bool{}, map[string]bool{}
	for _, node := range view.Slots() {
		names = append(names, node.Name)
		if !guest.Is(node.Object) {
			peers++
		}
		last := renewed[node.Name]
		if min(now.Sub(last), now.Sub(since)) > HeardWithin {
			quiet[node.Name] = true
		}
		_, withheld := j.withheld[node.Name]
		if node.Lost() && !withheld && last.After(since) && now.Sub(last) < j.Repair.LeaseTimeout && !bugs.On(bugs.EvictHeard) {
			heard[node.Name] = true
		}
	}
	Takeover{Since: since, Restarting: restarting, Failed: failed, LeaseTimeout: j.Repair.LeaseTimeout}.Complete(renewed, names, now)
	if !bugs.On(bugs.MarkTogether) {
		j.spareMany(view, renewed, now, func(node string) bool {
			return !restarting[node] && (quiet[node] || now.Sub(renewed[node]) > HeardWithin)
		})
	}
	if off := wall.Sub(now); off != 0 {
		for name, at := range renewed {
			renewed[name] = at.Add(off)
		}
	}
	j.nodes.Heard = heard
	plan := j.nodes.PlanNodes(view, renewed, j.Repair, wall)
	lost := repair.Broken(view, plan)
	for name := range j.withheld {
		lost[name] = true
	}
	return Judgement{Changes: plan.Changes, Lost: lost, Nodes: peers}
}

// withhold ignores the renewals of the nodes that are nodehealth.Fenced, from the look on that begins to refuse them. Their leases then expire like
// that of an isolated node, so all fencing deadlines hold.
func (j *Judge) withhold(view *placement.View, renewed map[string]time.Time, now time.Time) {
	before := j.withheld
	j.withheld = map[string]time.Time{}
	for _, node := range view.Troubled() {
		if nodehealth.StateOf(node.Object) != nodehealth.Fenced {
			continue
		}
		since := cmp.Or(before[node.Name], now)
		j.withheld[node.Name] = since
		if renewed[node.Name].After(since) {
			renewed[node.Name] = since
		}
	}
}

// discountPauses moves the times of renewals forward by the judge's own pauses. It returns the beginning of the term, moved in the same way.
func (j *Judge) discountPauses(renewed map[string]time.Time, now time.Time) (since time.Time) {
	before := j.pauses.looked
	j.pauses.look(now)
	if len(j.pauses.recent) == 0 || bugs.On(bugs.CountOwnPause) {
		return j.Since
	}
	paused := j.pauses.discount(before).Sub(before)
	j.peers.postpone(paused)
	j.guests.postpone(paused)
	for name, at := range renewed {
		renewed[name] = j.pauses.discount(at)
	}
	return j.pauses.discount(j.Since)
}

// spareMany treats the nodes whose verdicts are postponed (see patience) as if they had just renewed.
func (j *Judge) spareMany(view *placement.View, renewed map[string]time.Time, now time.Time, isSilent func(node string) bool) {
	var peers, guests struct {
		live   int
		silent []string
	}
	for _, node := range view.Slots() {
		if node.Lost() {
			continue
		}
		group := &peers
		if guest.Is(node.Object) {
			group = &guests
		}
		group.live++
		if isSilent(node.Name) {
			group.silent = append(group.silent, node.Name)
		}
	}
	for _, spared := range [][]string{j.peers.spare(peers.silent, peers.live, now), j.guests.spare(guests.silent, guests.live, now)} {
		for _, node := range spared {
			renewed[node] = now
		}
	}
}
