package model

import (
	"cmp"
	"slices"

	"k8s.io/apimachinery/pkg/types"
)

// identityCheck verifies at every container start that no other container of the same StatefulSet pod name runs anywhere. It inspects the machines
// instead of the store, so it also sees containers that the cluster has forgotten. A frozen container does not run; thawing counts as a start.
type identityCheck struct {
	started map[types.NamespacedName][]start // containers that may still run
}

// start is a container that was started on a node.
type start struct {
	node      *node
	container *container
}

func newIdentityCheck() identityCheck {
	return identityCheck{started: map[types.NamespacedName][]start{}}
}

func (c *identityCheck) check(m *Model, n *node, started *container) {
	if !started.identity {
		return
	}
	name := types.NamespacedName{Namespace: started.pod.Namespace, Name: started.pod.Name}
	running := slices.DeleteFunc(c.started[name], func(s start) bool {
		runs := s.node.pods[s.container.pod.UID] == s.container && s.container.running && !s.container.frozen && !s.node.paused
		return !runs || s.container == started
	})
	slices.SortFunc(running, func(a, b start) int {
		return cmp.Or(byIndex(a.node, b.node), cmp.Compare(a.container.pod.UID, b.container.pod.UID))
	})
	for _, other := range running {
		m.violate(checkerIdentity, "%s/%s runs on %s and on %s", name.Namespace, name.Name, other.node.name, n.name)
	}
	c.started[name] = append(running, start{n, started})
}
