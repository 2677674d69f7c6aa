package model

import (
	"maps"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"shoal/placement"
)

// brakeCheck verifies mass-eviction protection from the stored nodes alone: while most of a zone, and at least three nodes, appear lost, no pod may
// be evicted there. It allows for decisions that were made before the last loss was known.
type brakeCheck struct {
	since map[string]time.Duration        // by zone: when the protection should have engaged
	nodes map[string]int                  // by zone: the number of stored nodes
	lost  map[string]map[string]time.Time // by zone and node: since when the node appears lost
	known map[string]bool                 // by node: the Node object exists
}

func newBrakeCheck() brakeCheck {
	return brakeCheck{
		since: map[string]time.Duration{}, nodes: map[string]int{}, lost: map[string]map[string]time.Time{}, known: map[string]bool{},
	}
}

// brakeLag is how long a decision may be in flight.
const brakeLag = 500 * time.Millisecond

// The thresholds that docs/design/failure.md promises. They are repeated here so that a changed default is noticed.
const (
	brakeNodes = 3
	brakeShare = 0.55
)

// nodeChanged is called for every write of a Node object.
func (c *brakeCheck) nodeChanged(m *Model, name string) {
	n := m.byName[name]
	if n == nil {
		return
	}
	object, stored := m.shards[0].objects[kinds[0].prefix+name].(*corev1.Node)
	switch {
	case stored && !c.known[name]:
		c.nodes[n.zone]++
	case !stored && c.known[name]:
		c.nodes[n.zone]--
	}
	c.known[name] = stored
	delete(c.lost[n.zone], name)
	if stored {
		if ready := placement.NodeCondition(object, corev1.NodeReady); ready != nil && ready.Status == corev1.ConditionUnknown {
			if c.lost[n.zone] == nil {
				c.lost[n.zone] = map[string]time.Time{}
			}
			c.lost[n.zone][name] = ready.LastTransitionTime.Time
		}
	}
	c.evaluate(m, n.zone)
}

// evaluate records whether most of a zone appears lost, and since when.
func (c *brakeCheck) evaluate(m *Model, zone string) {
	times := slices.SortedFunc(maps.Values(c.lost[zone]), time.Time.Compare)
	together, first := 0, 0
	for i := range times {
		for times[i].Sub(times[first]) > time.Minute {
			first++
		}
		together = max(together, i-first+1)
	}
	if together < brakeNodes || float64(together) <= brakeShare*float64(c.nodes[zone]) {
		delete(c.since, zone)
	} else if _, already := c.since[zone]; !already {
		c.since[zone] = m.now
	}
}

// deleted checks forced deletions, which is how pods are evicted from a lost node. The relevant time is when a leader appended the entry. If that
// leader then died, its successor commits the entry as soon as there is a quorum again, and nothing can prevent that.
func (c *brakeCheck) deleted(m *Model, change placement.Change, pod *corev1.Pod, logged time.Duration) {
	if change.Verb != placement.Delete || change.GracePeriodSeconds == nil || pod == nil || len(change.Events) == 0 {
		return
	}
	if !strings.Contains(change.Events[0].Reason, "Eviction") {
		return
	}
	m.outcome.Evictions++
	n := m.byName[pod.Spec.NodeName]
	m.tracef("%s/%s is evicted from %s", pod.Namespace, pod.Name, pod.Spec.NodeName)
	m.emit(Event{Kind: EventEvicted, Pod: pod.Namespace + "/" + pod.Name, Node: pod.Spec.NodeName})
	if at, braked := c.since[n.zone]; braked && logged-at > brakeLag {
		m.violate(checkerBrake, "%s/%s is evicted from %s although most of zone %s looks lost since %s", pod.Namespace, pod.Name, n.name, n.zone, at)
	}
}
