package vip

import (
	"net/netip"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"

	"shoal/internal/rules/annotations"
	"shoal/mesh/dns/record"
	"shoal/mesh/services"
)

// HostPort is a pod's port on the node's addresses.
type HostPort struct {
	HostIP   netip.Addr // invalid or 0.0.0.0: all the node's addresses
	Port     uint16
	Protocol corev1.Protocol
	PodIP    netip.Addr
	PodPort  uint16
	// Shared leaves the port to a program of the host that has it: the gateway is no pod that somebody gave the port to.
	Shared bool
	// Pooled says that HostIP is one that the cluster has given out of its pool, and no host's.
	Pooled bool
}

// otherProxyLabel names the proxy that a Service is left to.
// https://kubernetes.io/docs/reference/labels-annotations-taints/#servicekubernetesioservice-proxy-name
const otherProxyLabel = "service.kubernetes.io/service-proxy-name"

// Compile returns the fronts of one Service on node: cluster IPs, NodePorts, external IPs and load balancer addresses of the IP version that
// the node's ranges are of. Headless and ExternalName Services have none, nor those that are left to another proxy; EndpointSlices with the label
// of headless Services do not count. PURE.
//
// A Service may name the node's own addresses, and has them as far as the host does not need them itself (Front.Shared). Those of other nodes
// are left to these: only there it is known what the host needs. Nor does it get another's address by naming it: those of pods and cluster IPs are
// no external ones, and of others the first one counts by its Claim.
//
// The rules for which endpoints count are Kubernetes' own:
// https://kubernetes.io/docs/reference/networking/virtual-ips/ (traffic policies, terminating endpoints, topology).
func Compile(s services.Service, node Node) []Front {
	spec := &s.Service.Spec
	if _, others := s.Service.Labels[otherProxyLabel]; others || spec.Type == corev1.ServiceTypeExternalName ||
		spec.ClusterIP == corev1.ClusterIPNone {
		return nil
	}
	s.Slices = slices.DeleteFunc(slices.Clone(s.Slices), func(slice *discoveryv1.EndpointSlice) bool {
		_, namesAlone := slice.Labels[corev1.IsHeadlessService]
		return namesAlone
	})
	var fronts []Front
	for i := range spec.Ports {
		fronts = append(fronts, compilePort(s, &spec.Ports[i], node)...)
	}
	if all, _ := annotations.HasAllPorts(s.Service.Annotations); all { // the API and `peer why` report a wrong value
		fronts = append(fronts, compileAnyPort(s, node)...)
	}
	return behindRouter(fronts, node)
}

// compileAnyPort returns the fronts for the ports that a Service does not declare. Only cluster IPs have them: other addresses are shared with
// the host or with other Services, and may be public.
func compileAnyPort(s services.Service, node Node) (fronts []Front) {
	candidates := candidatesOf(s.Slices, nil, node)
	front := Front{Targets: usable(preferNear(heard(candidates, node), node)), Claim: Claim{Assigned, s.Service.CreationTimestamp.Unix()}}
	if policy := s.Service.Spec.InternalTrafficPolicy; policy != nil && *policy == corev1.ServiceInternalTrafficPolicyLocal {
		local := usable(onNode(candidates))
		front.Targets, front.DropInside = local, len(local) == 0 && len(front.Targets) > 0
	}
	for _, addr := range clusterIPs(&s.Service.Spec) {
		for _, protocol := range []Protocol{TCP, UDP} {
			if front.Key = (FrontKey{addr, protocol, AnyPort}); node.speaks(addr) {
				fronts = append(fronts, front)
			}
		}
	}
	return fronts
}

// behindRouter repeats the fronts of the node's first address at its other names: on the far side of a router, and of a 1:1 NAT.
func behindRouter(fronts []Front, node Node) []Front {
	for _, alias := range slices.Compact([]netip.Addr{node.Behind, node.Public}) {
		if !node.speaks(alias) || len(node.IPs) == 0 || alias == node.IPs[0] {
			continue
		}
		for _, front := range fronts {
			if front.Key.Addr == node.IPs[0] {
				front.Key.Addr = alias
				fronts = append(fronts, front)
			}
		}
	}
	return fronts
}

func compilePort(s services.Service, port *corev1.ServicePort, node Node) []Front {
	spec := &s.Service.Spec
	protocol, ok := protocolNumber(port.Protocol)
	if !ok {
		return nil
	}
	candidates := candidatesOf(s.Slices, port, node)
	everywhere := usable(preferNear(heard(candidates, node), node))
	local := usable(onNode(candidates))
	affinity := affinityOf(spec)

	internal := Front{Targets: everywhere, Affinity: affinity}
	if policy := spec.InternalTrafficPolicy; policy != nil && *policy == corev1.ServiceInternalTrafficPolicyLocal {
		internal.Targets, internal.DropInside = local, len(local) == 0 && len(everywhere) > 0
	}
	if s.LeadsToNameServer() && port.Port == int32(record.Server.Port()) && node.speaks(record.Server.Addr()) {
		internal.Targets = []netip.AddrPort{record.Server}
	}
	external := Front{Targets: everywhere, Affinity: affinity}
	if spec.ExternalTrafficPolicy == corev1.ServiceExternalTrafficPolicyLocal {
		external.LocalOutside, external.Local = true, local
	}

	var fronts []Front
	add := func(template Front, right Right, addr netip.Addr, port int32) {
		if node.speaks(addr) && port > 0 && port <= 65535 && (!node.has(addr) || !slices.Contains(node.Reserved, uint16(port))) {
			template.Key = FrontKey{Addr: addr, Protocol: protocol, Port: uint16(port)}
			template.Claim = Claim{Right: right, Since: s.Service.CreationTimestamp.Unix()}
			fronts = append(fronts, template)
		}
	}
	for _, addr := range clusterIPs(spec) {
		add(internal, Assigned, addr, port.Port)
	}
	outer := func(template Front, right Right, addrs []netip.Addr) {
		for _, addr := range addrs {
			if addr = node.private(addr); node.lends(addr) {
				template.Shared = node.has(addr)
				add(template, right, addr, port.Port)
			}
		}
	}
	outer(external, Named, parseAddrs(spec.ExternalIPs))
	guarded := external
	guarded.Sources = sourceRanges(spec, node)
	listed := balancerIPs(s.Service, node)
	outer(guarded, Given, listed)
	outer(guarded, Given, slices.DeleteFunc(entryIPs(s.Service, node, len(local) > 0), func(addr netip.Addr) bool {
		return slices.ContainsFunc(listed, func(other netip.Addr) bool { return node.private(other) == addr })
	}))
	if port.NodePort != 0 {
		for _, addr := range node.IPs {
			add(external, Assigned, addr, port.NodePort)
		}
	}
	return fronts
}

// CompileHostPorts returns the fronts of a pod's host ports, at addresses of the node alone. Those that the host needs are its programs' as long as
// these run. PURE.
func CompileHostPorts(ports []HostPort, node Node) []Front {
	var fronts []Front
	for _, p := range ports {
		protocol, ok := protocolNumber(p.Protocol)
		if !ok || !node.speaks(p.PodIP) {
			continue
		}
		extra := node.Extra()
		addrs := slices.Concat(node.IPs, extra)
		if p.HostIP.IsValid() && !p.HostIP.IsUnspecified() {
			addrs = []netip.Addr{node.private(p.HostIP)}
		}
		for _, addr := range addrs {
			if node.speaks(addr) && !addr.IsLoopback() && (p.Pooled || node.has(addr)) { // see package loopback
				fronts = append(fronts, Front{
					Key:     FrontKey{Addr: addr, Protocol: protocol, Port: p.Port},
					Targets: []netip.AddrPort{netip.AddrPortFrom(p.PodIP, p.PodPort)},
					// The host needs its ports only on its own addresses. A setting takes no port from a process at another address.
					Shared: p.Shared || !p.Pooled && slices.Contains(node.Reserved, p.Port) || addr != p.HostIP && slices.Contains(extra, addr),
				})
			}
		}
	}
	return behindRouter(fronts, node)
}

func affinityOf(spec *corev1.ServiceSpec) time.Duration {
	if spec.SessionAffinity != corev1.ServiceAffinityClientIP {
		return 0
	}
	seconds := corev1.DefaultClientIPServiceAffinitySeconds
	if c := spec.SessionAffinityConfig; c != nil && c.ClientIP != nil && c.ClientIP.TimeoutSeconds != nil {
		seconds = *c.ClientIP.TimeoutSeconds
	}
	return time.Duration(max(seconds, 1)) * time.Second
}

func clusterIPs(spec *corev1.ServiceSpec) []netip.Addr {
	texts := spec.ClusterIPs
	if len(texts) == 0 {
		texts = []string{spec.ClusterIP}
	}
	return parseAddrs(texts)
}

// outerIPs are the addresses that a Service has outside the cluster's own ranges, or would like to.
func outerIPs(s *corev1.Service) []netip.Addr {
	addrs := parseAddrs(s.Spec.ExternalIPs)
	for _, in := range s.Status.LoadBalancer.Ingress {
		addrs = append(addrs, parseAddrs([]string{in.IP})...)
	}
	return addrs
}

// balancerIPs are the addresses that a load balancer leaves for this node to answer.
func balancerIPs(s *corev1.Service, node Node) []netip.Addr {
	if s.Spec.Type != corev1.ServiceTypeLoadBalancer {
		return nil
	}
	var addrs []netip.Addr
	for _, in := range s.Status.LoadBalancer.Ingress {
		for _, addr := range parseAddrs([]string{in.IP}) {
			if in.IPMode == nil || *in.IPMode == corev1.LoadBalancerIPModeVIP || slices.Contains(node.IPs, node.private(addr)) {
				addrs = append(addrs, addr)
			}
		}
	}
	return addrs
}

// sourceRanges are disjoint: the kernel's set of ranges takes no overlaps. Ranges of which none is of the node's IP version admit nobody.
func sourceRanges(spec *corev1.ServiceSpec, node Node) []netip.Prefix {
	if len(spec.LoadBalancerSourceRanges) == 0 {
		return nil
	}
	var all []netip.Prefix
	for _, text := range spec.LoadBalancerSourceRanges {
		if p, err := netip.ParsePrefix(strings.TrimSpace(text)); err == nil && node.speaks(p.Addr()) {
			all = append(all, p.Masked())
		}
	}
	slices.SortFunc(all, netip.Prefix.Compare) // a range comes before all that lie within it
	var out []netip.Prefix
	for _, p := range all {
		if len(out) == 0 || !out[len(out)-1].Overlaps(p) {
			out = append(out, p)
		}
	}
	if len(out) == 0 {
		if node.PodCIDR.Addr().Is6() {
			return []netip.Prefix{nobody6}
		}
		return []netip.Prefix{nobody}
	}
	return out
}

// From these no packet comes (RFC 6890).
var (
	nobody  = netip.MustParsePrefix("240.0.0.0/32")
	nobody6 = netip.MustParsePrefix("100::/128")
)

// parseAddrs skips what is not an address: validation has seen the objects.
func parseAddrs(texts []string) []netip.Addr {
	var out []netip.Addr
	for _, text := range texts {
		if addr, err := netip.ParseAddr(text); err == nil {
			out = append(out, addr)
		}
	}
	return out
}

func protocolNumber(p corev1.Protocol) (Protocol, bool) {
	switch p {
	case corev1.ProtocolTCP, "":
		return TCP, true
	case corev1.ProtocolUDP:
		return UDP, true
	case corev1.ProtocolSCTP:
		return SCTP, true
	}
	return 0, false
}

func isTrue(b *bool, absent bool) bool {
	if b == nil {
		return absent
	}
	return *b
}
