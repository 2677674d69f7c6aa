package model

// restartsCheck verifies the reason for every container stop: pods outlive their peer, and the loss of a shard replica never affects a running pod. A
// container may stop only because its pod was deleted or moved, or its machine was fenced or lost power.
type restartsCheck struct{}

// Reasons for stopping a container.
const (
	endDeleted = "its pod is deleted"
	endMoved   = "its pod is not this node's any more"
	endFenced  = "this node is cut off"
)

// ended is called for every container that its node stops.
func (restartsCheck) ended(m *Model, n *node, c *container, why string) {
	stored, there := m.shardOf(c.pod.Namespace).objects[keyOf(c.pod)]
	bound := there && stored.GetUID() == c.pod.UID && stored.GetDeletionTimestamp() == nil
	switch {
	case why == endFenced && c.identity:
	case why != "" && !bound:
	default:
		m.violate(checkerRestarts, "%s ends %s/%s (%q), which is still bound to it", n.name, c.pod.Namespace, c.pod.Name, why)
	}
}
