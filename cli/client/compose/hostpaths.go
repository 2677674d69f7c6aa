package compose

import (
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"shoal/internal/rules/hostdata"
)

// A service that writes to a path on its node stays on that node, and so does its group. A path that is only read, a socket and a directory of
// the system hold no data of the service, so constraints may choose its node.

const hostRemedy = "name the node in x-shoal.host, or use a named volume"

// hostPaths returns the entries of shared that are paths on the node.
func (s *service) hostPaths() []string {
	return slices.DeleteFunc(slices.Clone(s.shared), func(what string) bool { return !strings.HasPrefix(what, hostPathPrefix) })
}

// dataPaths returns the hostPaths in which the service keeps data.
func (s *service) dataPaths() []string {
	written := hostdata.Paths(s.pod.Annotations, &s.pod.Spec)
	return slices.DeleteFunc(s.hostPaths(), func(path string) bool { return !slices.Contains(written, strings.TrimPrefix(path, hostPathPrefix)) })
}

// dataNodes returns the nodes that may have the host paths of a workload, which may be nil.
func (w *Workload) dataNodes() []string {
	switch {
	case w == nil:
		return nil
	case w.pin() != "":
		return []string{w.pin()}
	case w.DataNode != "":
		return []string{w.DataNode}
	}
	return slices.Sorted(slices.Values(w.Nodes))
}

// hostPathNode returns the node that the templates of a group without x-shoal.host must name for their host paths, or "".
func (c *converter) hostPathNode(group []*service) string {
	var homes []string
	hasData, isPinned, isUnpinned := false, false, false
	for _, s := range group {
		for _, path := range s.dataPaths() {
			hasData = true
			homes = append(homes, c.deployedUser(s, path).dataNodes()...)
		}
		for _, path := range s.hostPaths() {
			old := c.deployedUser(s, path)
			isPinned = isPinned || old.pin() != ""
			isUnpinned = isUnpinned || old != nil && old.pin() == ""
		}
	}
	if !hasData {
		return c.readersNode(group, isUnpinned)
	}
	slices.Sort(homes)
	home := c.writersNode(group, slices.Compact(homes))
	if isPinned || !isUnpinned {
		return home
	}
	// A pin in the templates would restart the services that are deployed without one, and rename the Jobs.
	for _, s := range group {
		s.dataNode = home
	}
	return ""
}

// writersNode returns the node for a group whose data is on some nodes so far. It returns "" if the conversion does not know the cluster.
func (c *converter) writersNode(group []*service, homes []string) (node string) {
	nodes := c.Cluster.Nodes
	switch {
	case len(nodes) == 1:
		node = nodes[0].Name // a node that joins later does not have the files
	case len(homes) == 1 && (nodes == nil || slices.Contains(c.nodeNames(), homes[0])):
		node = homes[0]
	}
	for _, s := range group {
		for _, path := range s.dataPaths() {
			switch key := s.key("volumes"); {
			case node != "" && len(nodes) == 1:
				c.note(key, "%s is on the node %s, not on this machine", path, node)
			case node != "":
				c.note(key, "the service stays on the node %s, which has its %s", node, path)
			case len(homes) > 1:
				c.refuse(key, "name the node with the right files in x-shoal.host", "%s is on several nodes: %s", path, strings.Join(homes, ", "))
			case nodes == nil:
				c.note(key, "%s differs from node to node, so a cluster of several nodes needs x-shoal.host", path)
			case len(homes) == 1:
				c.refuse(key, hostRemedy, "%s was on the node %s, which has left the cluster", path, homes[0])
			default:
				c.refuse(key, hostRemedy, "%s differs from node to node", path)
			}
		}
	}
	c.findHostLosses(group, node)
	return node
}

// readersNode is hostPathNode for a group that keeps no data in its host paths.
func (c *converter) readersNode(group []*service, isUnpinned bool) (home string) {
	nodes := c.Cluster.Nodes
	for _, s := range group {
		key := s.key("volumes")
		isConstrained := len(s.deploy.Placement.Constraints) > 0
		for _, path := range s.hostPaths() {
			old := c.deployedUser(s, path)
			switch pin := old.pin(); {
			case len(nodes) == 1 && !isUnpinned:
				c.note(key, "%s is on the node %s, not on this machine", path, nodes[0].Name)
				home = nodes[0].Name
			case pin != "" && !isConstrained && len(nodes) != 1 && (nodes == nil || slices.Contains(c.nodeNames(), pin)) &&
				(home == "" || home == pin):
				c.note(key, "the service stays on the node %s, which has its %s", pin, path)
				home = pin
			case old != nil && pin == "", len(nodes) <= 1, isConstrained:
				c.note(key, "%s is on whichever node runs the pod; x-shoal.host names one", path)
			default:
				c.refuse(key, hostRemedy, "%s differs from node to node", path)
			}
		}
	}
	return home
}

// findHostLosses lists the host paths whose data stays behind if a group runs on a node, unless that is "".
func (c *converter) findHostLosses(group []*service, node string) {
	for _, s := range group {
		for _, path := range s.dataPaths() {
			if homes := c.deployedUser(s, path).dataNodes(); node != "" && len(homes) > 0 && !slices.Contains(homes, node) {
				was := strings.Join(homes, " and ")
				c.result.Losses = append(c.result.Losses, Finding{
					Key:     s.key("volumes"),
					Message: fmt.Sprintf("the service moves to the node %s; the data stays in the %s on %s", node, path, was),
					// The cluster cannot see that the files were copied, so the copy alone does not end the refusal.
					Remedy: fmt.Sprintf("to move it, run `peer stop %s`, copy the files to %s, and deploy again with `--allow empty-volume`; "+
						"otherwise keep x-shoal.host at %s", s.Name, node, homes[0]),
				})
			}
		}
	}
	c.result.Losses = sortFindings(c.result.Losses)
}

// annotateDataNode tells the shard leader where the pods of a workload go, if their template does not.
func (s *service) annotateDataNode(annotations map[string]string) {
	if s.dataNode != "" {
		annotations[hostdata.ComposeNode] = s.dataNode
	}
}

// keepOnDataNode is annotateDataNode for a one-off pod, which has no controller.
func keepOnDataNode(pod *corev1.Pod, workload Part) {
	if node := workload.Annotations[hostdata.ComposeNode]; node != "" {
		if pod.Spec.NodeSelector == nil {
			pod.Spec.NodeSelector = map[string]string{}
		}
		pod.Spec.NodeSelector[corev1.LabelHostname] = node
	}
}
