package vip

import (
	"net/netip"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"

	"shoal/mesh/services"
)

// Endpoints are the pods behind one port of a Service that serve clients of node, for callers that ask them directly: at their addresses of the first
// IP version that they have. Headless Services have them, too. PURE.
func Endpoints(s services.Service, port *corev1.ServicePort, node Node) []netip.AddrPort {
	for _, version := range node.versions() {
		if found := usable(preferNear(heard(candidatesOf(s.Slices, port, version), version), version)); len(found) > 0 {
			return found
		}
	}
	return nil
}

// candidate is an endpoint that might serve one port.
type candidate struct {
	target             netip.AddrPort
	ready, terminating bool // terminating: on its way out, but still serving
	local              bool
	silent             bool // its node does not answer this one
	hints              *discoveryv1.EndpointHints
}

// candidatesOf collects the endpoints for port that are ready, or serve while they terminate.
func candidatesOf(all []*discoveryv1.EndpointSlice, port *corev1.ServicePort, node Node) []candidate {
	var out []candidate
	for _, slice := range all {
		if slice.AddressType != node.addressType() {
			continue
		}
		number, ok := portOf(slice, port)
		if !ok {
			continue
		}
		for i := range slice.Endpoints {
			e := &slice.Endpoints[i]
			c := candidate{
				ready: isTrue(e.Conditions.Ready, true),
				local: e.NodeName != nil && *e.NodeName == node.Name, silent: e.NodeName != nil && node.Silent[*e.NodeName],
				hints: e.Hints,
			}
			c.terminating = !c.ready && isTrue(e.Conditions.Serving, false) && isTrue(e.Conditions.Terminating, false)
			if len(e.Addresses) == 0 || !c.ready && !c.terminating {
				continue
			}
			addr, err := netip.ParseAddr(e.Addresses[0]) // further ones are deprecated by the API
			if err != nil || !node.speaks(addr) {
				continue
			}
			c.target = netip.AddrPortFrom(addr, number)
			out = append(out, c)
		}
	}
	return out
}

// portOf finds the number behind a Service's port: names match, as the endpoints' controller resolved targetPort. nil is AnyPort.
func portOf(slice *discoveryv1.EndpointSlice, port *corev1.ServicePort) (uint16, bool) {
	if port == nil {
		return AnyPort, true
	}
	for _, p := range slice.Ports {
		name, protocol := "", corev1.ProtocolTCP
		if p.Name != nil {
			name = *p.Name
		}
		if p.Protocol != nil {
			protocol = *p.Protocol
		}
		same := name == port.Name && (protocol == port.Protocol || port.Protocol == "" && protocol == corev1.ProtocolTCP)
		if same && p.Port != nil && *p.Port > 0 && *p.Port <= 65535 {
			return uint16(*p.Port), true
		}
	}
	return 0, false
}

// usable returns the ready targets, or, if there are none, those that terminate but still serve.
func usable(candidates []candidate) []netip.AddrPort {
	var ready, terminating []netip.AddrPort
	for _, c := range candidates {
		if c.ready {
			ready = append(ready, c.target)
		} else {
			terminating = append(terminating, c.target)
		}
	}
	if len(ready) == 0 {
		return sortTargets(terminating)
	}
	return sortTargets(ready)
}

// heard leaves out the endpoints on silent nodes. Should no ready one remain, all stay: it may be this node that hears no other, or only one way that
// is cut, and a Service that might answer is better than one that cannot.
func heard(candidates []candidate, node Node) []candidate {
	if len(node.Silent) == 0 {
		return candidates
	}
	var out []candidate
	ready := false
	for _, c := range candidates {
		if !c.silent {
			out = append(out, c)
			ready = ready || c.ready
		}
	}
	if !ready {
		return candidates
	}
	return out
}

func onNode(candidates []candidate) []candidate {
	var out []candidate
	for _, c := range candidates {
		if c.local {
			out = append(out, c)
		}
	}
	return out
}

// preferNear follows the hints of the EndpointSlices: those for this node first, else those for its zone. Hints count
// only when every ready endpoint has one and at least one is meant for us; otherwise all endpoints serve.
func preferNear(candidates []candidate, node Node) []candidate {
	near := func(meant func(*discoveryv1.EndpointHints) (hinted, ours bool)) []candidate {
		var out []candidate
		for _, c := range candidates {
			if !c.ready {
				continue
			}
			if c.hints == nil {
				return nil
			}
			hinted, ours := meant(c.hints)
			if !hinted {
				return nil
			}
			if ours {
				out = append(out, c)
			}
		}
		return out
	}
	if out := near(func(h *discoveryv1.EndpointHints) (hinted, ours bool) {
		for _, n := range h.ForNodes {
			ours = ours || n.Name == node.Name
		}
		return len(h.ForNodes) > 0, ours
	}); len(out) > 0 {
		return out
	}
	if node.Zone == "" {
		return candidates
	}
	if out := near(func(h *discoveryv1.EndpointHints) (hinted, ours bool) {
		for _, z := range h.ForZones {
			ours = ours || z.Name == node.Zone
		}
		return len(h.ForZones) > 0, ours
	}); len(out) > 0 {
		return out
	}
	return candidates
}
