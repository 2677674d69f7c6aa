package outlier

import (
	"cmp"
	"slices"
	"time"

	"shoal/internal/rules/guest"
	"shoal/internal/rules/nodehealth"
	"shoal/placement"
)

// symptomMemory is how long a node still counts as having a symptom. Otherwise the last node to recover from a common fault would be an outlier.
const symptomMemory = 30 * time.Second

// group holds the totals of the nodes that a node is compared with, itself included.
type group struct {
	size int
	// reporting counts the nodes with a record. A node without one is evidence of nothing.
	reporting      int
	traced, warned map[nodehealth.Cause]int
	admitted
	flapping int
	// inService counts the nodes that are neither lost nor failed.
	inService int
	// networkSuspect is set if a node that is not lost has a trace of a dead tunnel, or shows packet loss. networkFault is set if a node gets
	// visitors despite a verdict on its network that is more than mild.
	networkSuspect, networkFault bool
	// left is when each symptom appeared on a node that has since given up pods and lost the symptom.
	left map[nodehealth.Cause]time.Time
}

// admitted counts verdicts by kind. Each kind has its own limit, so that a slow disk does not keep a dead tunnel in service.
type admitted struct {
	failed, degraded int
	// closed counts the degraded nodes that only take no new pods. The pods that leave other nodes must not get stuck there.
	closed int
}

// groups has full peers compared only with each other, so that guests can neither cause nor prevent a verdict on one.
type groups struct{ peers, all *group }

func (g groups) of(node *placement.Node) *group {
	if guest.Is(node.Object) {
		return g.all
	}
	return g.peers
}

func newGroup() *group {
	return &group{traced: map[nodehealth.Cause]int{}, warned: map[nodehealth.Cause]int{}, left: map[nodehealth.Cause]time.Time{}}
}

func (j *Judge) compare(view *placement.View, reports map[string]nodehealth.Report, now time.Time) groups {
	g := groups{peers: newGroup(), all: newGroup()}
	for _, node := range view.Slots() {
		report, reporting := reports[node.Name]
		g.all.add(node, j.nodes[node.Name], report, reporting, now)
		if !guest.Is(node.Object) {
			g.peers.add(node, j.nodes[node.Name], report, reporting, now)
		}
	}
	return g
}

func (g *group) add(node *placement.Node, h *history, report nodehealth.Report, reporting bool, now time.Time) {
	g.size++
	if reporting {
		g.reporting++
	}
	if h == nil || !node.Lost() && !nodehealth.Of(node.Object).HasFailed() {
		g.inService++
	}
	if h == nil {
		return
	}
	if report.Symptoms[nodehealth.TunnelDown] >= nodehealth.Trace || report.Symptoms[nodehealth.PacketLoss] >= nodehealth.Warning {
		g.networkSuspect = g.networkSuspect || !node.Lost()
	}
	if v := nodehealth.Of(node.Object); slices.ContainsFunc(v.Causes(), nodehealth.Cause.IsNetwork) && v.Hold != nodehealth.HoldMild {
		g.networkFault = g.networkFault || !node.Lost() && !v.ShedsClients()
	}
	for cause, at := range h.shed {
		if reporting && report.Symptoms[cause] < nodehealth.Warning && now.Sub(at) < followsWithin && at.After(g.left[cause]) {
			g.left[cause] = at
		}
	}
	if h.flaps() {
		g.flapping++
	}
	for cause, at := range h.traced {
		if reporting && now.Sub(at) < symptomMemory {
			g.traced[cause]++
		}
		if reporting && now.Sub(h.warned[cause]) < symptomMemory {
			g.warned[cause]++
		}
	}
}

// limit is how many nodes may have the same verdict.
func (g *group) limit() int { return max(1, g.size/3) }

// isOutlier reports whether most other nodes lack a node's symptom. A trace on them prevents a verdict, but does not end one.
func (g *group) isOutlier(cause nodehealth.Cause, stored nodehealth.Verdict) bool {
	affected := g.traced[cause]
	if stored.Has(cause) && stored.IsActedOn() {
		affected = g.warned[cause]
	}
	return 2*(g.reporting-affected) > g.reporting-1
}

// allot gives the verdicts that the limits allow to the nodes with the most harmful faults. Among equals, a node keeps the verdict that it has.
func (g groups) allot(cases []*nodeCase) {
	standing := []nodehealth.State{nodehealth.Degraded, nodehealth.Failed, nodehealth.Fenced}
	ranked := slices.DeleteFunc(slices.Clone(cases), func(c *nodeCase) bool { return c.verdict.State == "" })
	slices.SortStableFunc(ranked, func(a, b *nodeCase) int {
		return cmp.Or(b.verdict.Harm()-a.verdict.Harm(), slices.Index(standing, b.stored.State)-slices.Index(standing, a.stored.State))
	})
	admitTo := func(own *group) {
		for _, c := range ranked {
			if g.of(c.node) == own {
				own.admit(&c.verdict)
			}
		}
	}
	admitTo(g.peers)
	g.all.admitted = g.peers.admitted
	admitTo(g.all)
}

// admit counts a verdict, and first reduces it to what the limits allow.
func (g *group) admit(verdict *nodehealth.Verdict) {
	if verdict.HasFailed() {
		if g.failed < g.limit() {
			g.failed++
			return
		}
		verdict.State = nodehealth.Degraded
		verdict.Hold = nodehealth.HoldLimit
	}
	count := &g.degraded
	if verdict.SparesPods() {
		count = &g.closed
	}
	if *count < g.limit() && g.failed+g.degraded+g.closed < g.size-1 {
		*count++
		return
	}
	verdict.State = ""
	verdict.Sole = false
	verdict.Hold = nodehealth.HoldLimit
}
