package outlier

import (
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
	// reporting counts the nodes with a record. A node without one, such as a node of 0.5, is evidence of nothing.
	reporting      int
	traced, warned map[nodehealth.Cause]int
	// failed and degraded count verdicts. They have separate limits, so that a slow disk does not keep a dead tunnel in service.
	failed, degraded int
	flapping         int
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
	return &group{traced: map[nodehealth.Cause]int{}, warned: map[nodehealth.Cause]int{}}
}

func (j *Judge) compare(view *placement.View, reports map[string]nodehealth.Report, now time.Time) groups {
	g := groups{peers: newGroup(), all: newGroup()}
	for _, node := range view.Slots() {
		_, reporting := reports[node.Name]
		g.all.add(node, j.nodes[node.Name], reporting, now)
		if !guest.Is(node.Object) {
			g.peers.add(node, j.nodes[node.Name], reporting, now)
		}
	}
	return g
}

func (g *group) add(node *placement.Node, h *history, reporting bool, now time.Time) {
	g.size++
	if reporting {
		g.reporting++
	}
	if h == nil {
		return
	}
	g.count(nodehealth.StateOf(node.Object), 1)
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

func (g *group) count(state nodehealth.State, by int) {
	switch state {
	case nodehealth.Degraded:
		g.degraded += by
	case nodehealth.Failed, nodehealth.Fenced:
		g.failed += by
	}
}

// limit is how many nodes may have the same verdict.
func (g *group) limit() int { return max(1, g.size/3) }

// isOutlier reports whether most other nodes lack a node's symptom. A trace on them prevents a verdict, but does not end one.
func (g *group) isOutlier(cause nodehealth.Cause, stored nodehealth.Verdict) bool {
	affected := g.traced[cause]
	if stored.Cause == cause && isActedOn(stored.State) {
		affected = g.warned[cause]
	}
	return 2*(g.reporting-affected) > g.reporting-1
}

// judge returns the verdict that a record calls for, and counts it in place of the stored one.
func (g *group) judge(stored nodehealth.Verdict, report nodehealth.Report, act bool) (verdict nodehealth.Verdict) {
	g.count(stored.State, -1)
	if cause, level := report.Worst(); level >= nodehealth.Warning {
		verdict.Cause = cause
	}
	for _, cause := range nodehealth.Causes {
		switch level := report.Symptoms[cause]; {
		case !act || verdict.HasFailed() || level < nodehealth.Serious || !g.isOutlier(cause, stored):
		case level >= nodehealth.Critical && g.failed < g.limit():
			verdict = nodehealth.Verdict{State: nodehealth.Fenced, Cause: cause}
			if report.Singletons && stored.State != nodehealth.Fenced {
				verdict.State = nodehealth.Failed
			}
		case verdict.State == "" && g.degraded < g.limit():
			verdict = nodehealth.Verdict{State: nodehealth.Degraded, Cause: cause}
		}
	}
	g.count(verdict.State, 1)
	return verdict
}
