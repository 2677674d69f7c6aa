package diagnose

import (
	"cmp"
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"shoal/internal/rules/nodehealth"
	"shoal/peer/health/problems"
)

// failedLink is a link with the node that reports it.
type failedLink struct {
	nodehealth.Link
	reporter *corev1.Node
}

// linksAt returns the failed links of which a node is either end.
func (e *evaluation) linksAt(name string) []failedLink {
	if e.links == nil {
		e.links = map[string][]failedLink{}
		for _, node := range all[*corev1.Node](e.content) {
			for _, link := range nodehealth.LinksOf(node) {
				if !e.unreachable(node.Name) && !e.unreachable(link.Node) {
					e.links[node.Name] = append(e.links[node.Name], failedLink{link, node})
					e.links[link.Node] = append(e.links[link.Node], failedLink{link, node})
				}
			}
		}
	}
	return e.links[name]
}

var heldLinks = map[nodehealth.Held]string{
	nodehealth.HeldBySetting: "the setting avoid-unhealthy-nodes is off",
	nodehealth.HeldByNoRelay: "no third peer reaches both nodes",
}

// reportedLinks is the problem of the failed links that a node reports, or nil.
func (e *evaluation) reportedLinks(node *corev1.Node) (f *finding) {
	var predicates []string
	var detail, downStep, largeStep string
	for _, link := range e.linksAt(node.Name) {
		if link.reporter != node {
			continue
		}
		if f == nil {
			f = newFinding(problems.AlertLinkFailed.Name, refOf(kindNode, node), "Link"+string(link.Fault), "")
			f.Since = link.Since
		}
		pair := node.Name + " and " + link.Node
		if link.Fault == nodehealth.LinkDropsLarge {
			predicates = append(predicates, "loses large packets on its link to "+link.Node)
			detail = sentences(detail, "Small packets pass between "+pair+", so their pods connect, and larger transfers hang.")
			largeStep = "Run peer check-network, which finds the MTU to set."
			continue
		}
		predicates = append(predicates, "receives no packets on its link to "+link.Node)
		downStep = "Allow UDP 51820 between the nodes in both directions, in the firewalls of the hosts and of the provider."
		if link.Via != "" {
			detail = sentences(detail, fmt.Sprintf("The traffic between %s goes through %s until the link works.", pair, link.Via))
		} else {
			reason := cmp.Or(heldLinks[link.Held], "none was chosen")
			detail = sentences(detail, fmt.Sprintf("The pods on %s cannot reach each other. There is no detour, because %s.", pair, reason))
		}
	}
	if f == nil {
		return nil
	}
	f.Summary += join(predicates)
	return f.explained(detail, sentences(downStep, largeStep))
}

// linkProblem is the problem of a link at a node, or nil. With harmful, a link that has a detour does not count.
func (e *evaluation) linkProblem(name string, harmful bool) *finding {
	links := e.linksAt(name)
	at := slices.IndexFunc(links, func(l failedLink) bool { return l.Via == "" })
	if at < 0 && (harmful || len(links) == 0) {
		return nil
	}
	return e.reportedLinks(links[max(at, 0)].reporter)
}

// nodeOrLink is the problem of a node, or else of one of its links. A link says more than a TunnelDown for which the node cannot be blamed.
func (e *evaluation) nodeOrLink(node *corev1.Node) *finding {
	if verdict := nodehealth.Of(node); verdict.Cause == nodehealth.TunnelDown && verdict.State == "" {
		return cmp.Or(e.linkProblem(node.Name, false), e.node(node))
	}
	return cmp.Or(e.node(node), e.linkProblem(node.Name, false))
}
