package model

import "time"

// calmCheck verifies that node readiness does not flap. If a node and the meta leader alternately mark the node ready and lost, each change costs a
// write and restarts the eviction timer, so the node's pods are never replaced.
type calmCheck struct {
	flips map[string][]time.Duration // by node: when its readiness changed
}

// A flapping network changes a node's readiness at most once per lease duration.
const (
	calmWindow = 5 * time.Second
	calmFlips  = 10
)

func (c *calmCheck) changed(m *Model, node string) {
	turns := append(c.flips[node], m.now)
	for m.now-turns[0] > calmWindow {
		turns = turns[1:]
	}
	if len(turns) > calmFlips {
		m.violate(checkerCalm, "the readiness of %s has changed %d times within %s", node, len(turns), calmWindow)
		turns = nil
	}
	c.flips[node] = turns
}
