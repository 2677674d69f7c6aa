package diagnose

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"

	"shoal/internal/rules/networks"
	"shoal/peer/health/alerts"
	"shoal/peer/state/records"
	"shoal/placement"
)

// The rules of this file concern what namespaces share: the nodes' ports, and the names on a network. They read objects that the user may not
// list, because the effect is the user's, and they name no hidden pod.

// everything is the content without the limits of the user's permissions.
func (p *Snapshot) everything() *content { return cmp.Or(p.whole, p.content).indexed() }

// lostPort is a TCP port of a node that does not lead to the gateway, because something else has it.
type lostPort struct {
	node *corev1.Node
	// pod is nil for a process that declares no port.
	pod *corev1.Pod
}

// lostPorts is in the order of the nodes' names.
func (e *evaluation) lostPorts(port int32) []lostPort {
	ports, known := e.lost[port]
	if known {
		return ports
	}
	for _, node := range all[*corev1.Node](e.everything()) {
		served, hasGateway := node.Annotations[records.GatewayPortsAnnotation]
		isServed := slices.ContainsFunc(strings.Split(served, ","), func(entry string) bool {
			return strings.TrimSuffix(entry, "/ipv6") == fmt.Sprint(port)
		})
		isUsed := slices.Contains(strings.Split(node.Annotations[placement.HostPortsAnnotation], ","), fmt.Sprint("tcp/", port))
		_, excluded := node.Labels[corev1.LabelNodeExcludeBalancers]
		if hasGateway && !isServed && isUsed && !excluded && !lost(node) {
			ports = append(ports, lostPort{node, e.holderOf(node, port)})
		}
	}
	e.lost[port] = ports
	return ports
}

func (e *evaluation) holderOf(node *corev1.Node, port int32) *corev1.Pod {
	for _, pod := range all[*corev1.Pod](e.everything()) {
		if pod.Spec.NodeName == node.Name && pod.Status.Phase != corev1.PodSucceeded && pod.Status.Phase != corev1.PodFailed &&
			slices.ContainsFunc(declared(pod), func(p corev1.ContainerPort) bool {
				onNode := p.HostIP == "" || p.HostIP == "0.0.0.0" || p.HostIP == "::" ||
					slices.ContainsFunc(node.Status.Addresses, func(a corev1.NodeAddress) bool { return a.Address == p.HostIP })
				return p.HostPort == port && cmp.Or(p.Protocol, corev1.ProtocolTCP) == corev1.ProtocolTCP && onNode
			}) {
			return pod
		}
	}
	return nil
}

// displaced names what has taken one of the ports of an Ingress or a Gateway from the gateway.
func (e *evaluation) displaced(about Ref, ports ...int32) *finding {
	for _, port := range ports {
		nodes := e.lostPorts(port)
		if len(nodes) == 0 {
			continue
		}
		first, where := nodes[0], "node "+nodes[0].node.Name
		if len(nodes) > 1 {
			where = fmt.Sprint(len(nodes), " nodes")
		}
		f := newFinding(alerts.RouteBroken, about, "PortUnavailable", fmt.Sprintf("is not served on port %d of %s", port, where))
		effect := fmt.Sprintf(" has port %d of node %s, and gets the requests there.", port, first.node.Name)
		switch {
		case first.pod == nil:
			return f.explained("A process of the host, or of a pod on the node's network,"+effect,
				fmt.Sprintf("Find the process with `ss -ltnp sport = :%d` on that node, and give it another port.", port)).
				fixedIn(refOf(kindNode, first.node))
		case e.Pod(first.pod.Namespace, first.pod.Name) == nil:
			return f.explained("A pod of another namespace"+effect, "Ask an administrator, whose `peer status` names the pod.")
		}
		return f.explained(refOf(placement.KindPod, first.pod).Label()+effect,
			"Remove the pod's hostPort, or in a Compose file its published port, and serve the pod through an Ingress or x-shoal.url.").
			fixedIn(e.of[first.pod.UID].Ref)
	}
	return nil
}

// displacedIngress checks the ports of one path. Port 80 also redirects to HTTPS, and proves the ownership of hosts for certificates.
func (e *evaluation) displacedIngress(r route) *finding {
	if e.Gateway == nil {
		return nil
	}
	if _, ours := e.Gateway.Ingresses[r.owner()]; !ours {
		return nil
	}
	if r.tls {
		return e.displaced(r.owner(), 443, 80)
	}
	return e.displaced(r.owner(), 80)
}

// displacedGateway checks the listeners of a Gateway that has the nodes' addresses.
func (e *evaluation) displacedGateway(g *gatewayv1.Gateway) *finding {
	if e.Gateway == nil || !e.Gateway.OnNodes[refOf(kindGateway, g)] {
		return nil
	}
	var ports []int32
	for _, l := range g.Spec.Listeners {
		if l.Protocol != gatewayv1.UDPProtocolType {
			ports = append(ports, l.Port)
		}
	}
	return e.displaced(refOf(kindGateway, g), ports...)
}

func isMembership(s *corev1.Service) bool {
	return s.Annotations[networks.Annotation] != "" && len(s.Spec.Selector) == 0
}

// membership explains the Service by which a project is on a shared network.
func (e *evaluation) membership(s *corev1.Service) *finding {
	if _, err := networks.Of(s); err != nil {
		return newFinding(alerts.Notice, refOf(kindService, s), "InvalidAnnotation", "joins no network").
			explained(sentence(err.Error()), "Deploy the project again.")
	}
	names := networks.Ambiguous(networks.ResolveAmong(s.Namespace, all[*corev1.Service](e.everything())))
	if len(names) == 0 {
		return nil
	}
	return newFinding(alerts.Notice, refOf(kindService, s), "AmbiguousName", "has ambiguous names on its network").
		explained("These names do not resolve, because several projects have them: "+strings.Join(names, ", ")+".",
			"Use SERVICE.PROJECT, or choose with x-shoal.projects of the network.")
}

// explainMembership lists where the names of other projects lead.
func (e *evaluation) explainMembership(x *Explanation, s *corev1.Service) {
	if f := e.membership(s); f != nil {
		conclude(x, f)
	} else {
		concludeHealthy(x, refOf(kindService, s), Well, "joins its namespace to a network")
	}
	var names []string
	for name, offers := range networks.ResolveAmong(s.Namespace, all[*corev1.Service](e.everything())) {
		if winner, found := offers.Winner(); found {
			names = append(names, name+" ("+winner.Namespace+")")
		}
	}
	slices.Sort(names)
	x.Detail = sentences(x.Detail, "Names of other projects: "+cmp.Or(strings.Join(names, ", "), "none")+".")
}
