package compose

import (
	"regexp"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"shoal/internal/warning"
)

func (s *service) affinity() *corev1.Affinity {
	if s.pod.Spec.Affinity == nil {
		s.pod.Spec.Affinity = &corev1.Affinity{}
	}
	return s.pod.Spec.Affinity
}

// requireNodes adds a condition that the pod's node must meet.
func (s *service) requireNodes(label string, operator corev1.NodeSelectorOperator, values ...string) {
	affinity := s.affinity()
	if affinity.NodeAffinity == nil {
		affinity.NodeAffinity = &corev1.NodeAffinity{
			RequiredDuringSchedulingIgnoredDuringExecution: &corev1.NodeSelector{NodeSelectorTerms: make([]corev1.NodeSelectorTerm, 1)},
		}
	}
	term := &affinity.NodeAffinity.RequiredDuringSchedulingIgnoredDuringExecution.NodeSelectorTerms[0]
	term.MatchExpressions = append(term.MatchExpressions, corev1.NodeSelectorRequirement{Key: label, Operator: operator, Values: values})
}

func (c *converter) nodeNames() []string {
	var names []string
	for _, node := range c.Cluster.Nodes {
		names = append(names, node.Name)
	}
	return names
}

func (c *converter) pin(s *service, key, node string) {
	switch {
	case c.Cluster.Nodes != nil && !slices.Contains(c.nodeNames(), node):
		c.refuse(key, "name one of "+strings.Join(c.nodeNames(), ", "), "there is no node %s", node)
	case s.node != "" && s.node != node:
		c.refuse(key, "name one node", "the service must run on both %s and %s", s.node, node)
	}
	s.node = node
}

var constraint = regexp.MustCompile(`^\s*([\w./-]+)\s*(==|!=)\s*(.*?)\s*$`)

func (c *converter) convertPlacement(s *service) {
	if s.shoal.Host != "" {
		c.pin(s, s.key(extension+".host"), s.shoal.Host)
	}
	c.convertPlatform(s)
	for _, text := range s.deploy.Placement.Constraints {
		c.convertConstraint(s, text)
	}
	switch perNode := s.deploy.Placement.MaxReplicas; {
	case perNode == 1 && !s.global:
		s.affinity().PodAntiAffinity = &corev1.PodAntiAffinity{RequiredDuringSchedulingIgnoredDuringExecution: sameNode(c.selector(s))}
	case perNode > 1 && int(perNode) < s.GetScale():
		c.refuse(s.key("deploy.placement.max_replicas_per_node"), "use 1, or remove the key", "only a limit of 1 is supported")
	}
}

func sameNode(labels map[string]string) []corev1.PodAffinityTerm {
	return []corev1.PodAffinityTerm{{LabelSelector: &metav1.LabelSelector{MatchLabels: labels}, TopologyKey: corev1.LabelHostname}}
}

func (c *converter) convertConstraint(s *service, text string) {
	key := s.key("deploy.placement.constraints")
	parts := constraint.FindStringSubmatch(text)
	if parts == nil {
		parts = make([]string, 4)
	}
	attribute, operator, value := parts[1], corev1.NodeSelectorOpIn, parts[3]
	if parts[2] == "!=" {
		operator = corev1.NodeSelectorOpNotIn
	}
	switch label, isLabel := strings.CutPrefix(attribute, "node.labels."); {
	case isLabel:
		s.requireNodes(label, operator, value)
	case attribute == "node.hostname" && operator == corev1.NodeSelectorOpIn:
		c.pin(s, key, value)
	case attribute == "node.hostname":
		s.requireNodes(corev1.LabelHostname, operator, value)
	case attribute == "node.platform.os":
		s.requireNodes(corev1.LabelOSStable, operator, value)
	case attribute == "node.platform.arch":
		s.requireNodes(corev1.LabelArchStable, operator, architecture(value))
	case attribute == "node.role":
		c.warn(warning.Ignored, key, "ignored: %s, because all nodes have the same role", text)
	default:
		c.refuse(key, "use node.hostname, node.labels or node.platform with == or !=", "%q is not supported", text)
	}
}

func architecture(name string) string {
	return strings.NewReplacer("x86_64", "amd64", "aarch64", "arm64").Replace(name)
}

// Architecture returns the architecture of a platform such as "linux/arm64/v8", or "" if it is not a platform of Linux.
func Architecture(platform string) string {
	parts := strings.Split(strings.ToLower(platform), "/")
	switch {
	case len(parts) > 1 && parts[0] == "linux":
		return architecture(parts[1])
	case len(parts) == 1 && parts[0] != "linux":
		return architecture(parts[0])
	}
	return ""
}

// convertPlatform keeps pods from nodes that cannot run their image.
func (c *converter) convertPlatform(s *service) {
	key, wanted := s.key("image"), s.image.Architectures
	if s.Platform != "" && s.Platform != "linux" {
		key, wanted = s.key("platform"), []string{Architecture(s.Platform)}
		if wanted[0] == "" {
			c.refuse(key, "use an image for Linux", "%s is not supported", s.Platform)
			return
		}
		if len(s.image.Architectures) > 0 && !slices.Contains(s.image.Architectures, wanted[0]) {
			c.refuse(key, "remove the key", "the image exists only for %s", strings.Join(s.image.Architectures, ", "))
		}
	}
	fitting := 0
	for _, node := range c.Cluster.Nodes {
		if slices.Contains(wanted, node.Architecture) {
			fitting++
		}
	}
	if len(wanted) == 0 {
		return
	}
	names := strings.Join(wanted, " or ")
	if fitting == 0 && len(c.Cluster.Nodes) > 0 {
		c.refuse(key, "use an image for "+c.Cluster.Nodes[0].Architecture, "no node has the architecture %s", names)
	}
	switch {
	case s.Platform == "" && fitting == len(c.Cluster.Nodes):
	case s.Platform != "" || !s.ignoresArchitecture():
		s.requireNodes(corev1.LabelArchStable, corev1.NodeSelectorOpIn, wanted...)
	case fitting > 0:
		c.warn(warning.Unavailable, key,
			"the image runs only on %s, but its pods may get any node until the image changes; `platform` restricts them now", names)
	}
}

// overlap reports whether two entries of service.shared mean the same storage.
func overlap(a, b string) bool {
	isPath := strings.HasPrefix(a, hostPathPrefix) && a != hostPathPrefix+"/" && b != hostPathPrefix+"/"
	return a == b || isPath && (within(a, b) || within(b, a))
}

// sharing returns what two services have in common that needs one node, or "". A service on the node's network needs the ports that others
// publish on the loopback address. With forHostProxy, services that publish there also stay together, for a proxy outside the project.
func sharing(a, b *service, forHostProxy bool) string {
	loopback := a.pod.Spec.HostNetwork || b.pod.Spec.HostNetwork || forHostProxy && a.GetScale() <= 1 && b.GetScale() <= 1
	for _, x := range a.shared {
		for _, y := range b.shared {
			if overlap(x, y) && (x != loopbackGroup || loopback) && !a.global && !b.global {
				return x
			}
		}
	}
	return ""
}

// groups returns the services that share something, directly or through other services.
func (c *converter) groups(forHostProxy bool) (groups [][]*service) {
	placed := map[*service]bool{}
	for _, first := range c.services {
		if placed[first] {
			continue
		}
		placed[first] = true
		group := []*service{first}
		for i := 0; i < len(group); i++ {
			for _, other := range c.services {
				if !placed[other] && sharing(group[i], other, forHostProxy) != "" {
					placed[other] = true
					group = append(group, other)
				}
			}
		}
		groups = append(groups, group)
	}
	return groups
}

// homes returns the nodes to which pins and local claims tie the services of a group.
func (c *converter) homes(group []*service) (nodes []string) {
	for _, s := range group {
		nodes = append(nodes, s.node)
		claims := s.claims
		if len(group) > 1 || len(s.shared) > 0 {
			claims = slices.Concat(claims, s.replicaClaims)
		}
		for _, claim := range claims {
			nodes = append(nodes, c.homeOf(claim))
		}
	}
	slices.Sort(nodes)
	return slices.DeleteFunc(slices.Compact(nodes), func(node string) bool { return node == "" })
}

// placeGroups keeps the services of each group on one node.
func (c *converter) placeGroups() {
	isTorn := func(group []*service) bool { return len(c.homes(group)) > 1 }
	groups, forHostProxy := c.groups(true), true
	if needed := c.groups(false); len(needed) > len(groups) && slices.ContainsFunc(groups, isTorn) {
		c.warn(warning.Unavailable, "services",
			"the ports on the loopback address are on different nodes, because their services are tied to different nodes")
		groups = needed
		forHostProxy = false
	}
	for _, group := range groups {
		for i, s := range group {
			if j := slices.IndexFunc(group[:i], func(other *service) bool { return sharing(other, s, forHostProxy) != "" }); j >= 0 {
				c.note(s.key(""), "runs on the node of %s, because both use %s", group[j].Name, sharing(group[j], s, forHostProxy))
			}
		}
		c.placeGroup(group)
	}
}

func (c *converter) placeGroup(group []*service) {
	node := c.groupNode(group)
	if homes := c.homes(group); node == "" && len(homes) > 1 {
		c.refuse(group[0].key("volumes"), "move the claims to one node or to the class replicated with `peer volume migrate`",
			"the service must share a node with claims that are on %s", strings.Join(homes, " and "))
	}
	c.warnOfPins(group, node)
	var claims []string
	for _, s := range group {
		claims = append(claims, s.claims...)
	}
	for _, s := range group {
		switch {
		case node != "":
			s.requireNodes(corev1.LabelHostname, corev1.NodeSelectorOpIn, node)
			c.convertForGuest(s, node)
		case len(group) > 1 || len(claims) > 0 && s.GetScale() > 1:
			s.pod.Labels[groupLabel] = group[0].name
			terms := sameNode(map[string]string{ProjectLabel: c.release, groupLabel: group[0].name})
			s.affinity().PodAffinity = &corev1.PodAffinity{RequiredDuringSchedulingIgnoredDuringExecution: terms}
			// Whichever pod is scheduled first must go to the node that has the others' volumes. It does not mount them.
			for _, claim := range claims {
				s.addSource(claim, claimSource(claim))
			}
		default:
			continue
		}
		if s.GetScale() <= 1 || s.global {
			continue
		}
		c.note(s.key(""), "all replicas run on one node")
		if len(s.container.Ports) > 0 || s.pod.Spec.HostNetwork || s.deploy.Placement.MaxReplicas == 1 {
			c.refuse(s.key("deploy.replicas"), "run one replica, or add :ro to the local paths that the service only reads",
				"the replicas must share a node, but only one of them fits on a node")
		}
	}
}

// groupNode returns the node that a group is tied to, or "".
func (c *converter) groupNode(group []*service) string {
	var pinned *service
	for _, s := range group {
		switch {
		case s.node == "":
		case pinned != nil && pinned.node != s.node:
			c.refuse(s.key(""), "name the same node for both", "it must share a node with %s, which runs on %s", pinned.Name, pinned.node)
		default:
			pinned = s
		}
	}
	if pinned != nil {
		c.checkClaimNodes(group, pinned.node)
		c.findHostLosses(group, pinned.node)
		return pinned.node
	}
	return c.hostPathNode(group)
}

// selectedNode is the annotation with the node that a claim was provisioned for.
const selectedNode = "volume.kubernetes.io/selected-node"

// checkClaimNodes refuses a move that would stop a service and then leave it pending.
func (c *converter) checkClaimNodes(group []*service, node string) {
	for _, s := range group {
		for _, name := range slices.Concat(s.claims, s.replicaClaims) {
			if home := c.homeOf(name); home != "" && home != node {
				c.refuse(s.key(""), "keep the service on "+home, "it cannot run on %s, because the claim %s is on %s", node, name, home)
			}
		}
	}
}
