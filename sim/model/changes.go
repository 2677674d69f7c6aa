package model

import (
	"maps"
	"slices"
)

// changes records what has changed since a checker last ran, so that the checker re-examines only that. Each periodic checker gets its own from
// Model.trackChanges.
//
// A node changes when it starts, dies, hangs, is cut off or returns, and when its containers or reservations change. A namespace changes when one of
// its pods, containers, Service rules or nodes does.
type changes struct {
	nodes      map[*node]struct{}
	namespaces map[string]struct{}
}

// trackChanges returns a set that collects all changes from now on.
func (m *Model) trackChanges() *changes {
	c := &changes{nodes: map[*node]struct{}{}, namespaces: map[string]struct{}{}}
	m.trackers = append(m.trackers, c)
	return c
}

// takeNamespaces returns the changed namespaces, sorted, and clears them.
func (c *changes) takeNamespaces() []string {
	namespaces := slices.Sorted(maps.Keys(c.namespaces))
	clear(c.namespaces)
	return namespaces
}

func byIndex(a, b *node) int { return a.index - b.index }

// changedPod records that a pod, its binding or its container has changed on a node; n may be nil.
func (m *Model) changedPod(namespace string, n *node) {
	for _, c := range m.trackers {
		c.namespaces[namespace] = struct{}{}
		if n != nil {
			c.nodes[n] = struct{}{}
		}
	}
}

// changedRules records that the rules of a namespace's Services have changed.
func (m *Model) changedRules(namespace string) {
	for _, c := range m.trackers {
		c.namespaces[namespace] = struct{}{}
	}
}

// changedLedger records that a node's reservations may have changed.
func (m *Model) changedLedger(n *node) {
	for _, c := range m.trackers {
		c.nodes[n] = struct{}{}
	}
}

// changed records that the reachability or health of a node has changed, and with it that of all its pods.
func (n *node) changed() {
	for _, c := range n.model.trackers {
		c.nodes[n] = struct{}{}
		for _, bound := range n.model.checks.bound[n.name] {
			c.namespaces[bound.pod.Namespace] = struct{}{}
		}
		for _, container := range n.pods {
			c.namespaces[container.pod.Namespace] = struct{}{}
		}
	}
}
