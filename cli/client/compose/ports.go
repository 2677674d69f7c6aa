package compose

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"shoal/internal/rules/annotations"
	"shoal/internal/rules/composepod"
	"shoal/internal/warning"
)

const (
	maxPublishedPorts = 100
	maxPort           = 65535
	// placeholderPort, discard, stands in for the ports of a service that declares none: a Service needs one.
	placeholderPort = 9
	sshPort         = 22
	firstNodePort   = 30000
	lastNodePort    = 32767
	publicSuffix    = composepod.PublicSuffix
	// loopbackGroup keeps services together that publish ports on the node's loopback address, and those on the node's network.
	loopbackGroup = "the node's loopback address"
)

func protocolOf(text string) corev1.Protocol {
	return corev1.Protocol(strings.ToUpper(cmp.Or(text, "tcp")))
}

func (c *converter) convertPorts(s *service) {
	key := s.key("ports")
	if s.pod.Spec.HostNetwork {
		s.exclusive, s.shared = "it listens on the node's network", append(s.shared, loopbackGroup)
		c.note(s.key("network_mode"), "every port that the service listens on is public on its node")
	}
	switch {
	case len(s.Ports) == 0:
	case s.pod.Spec.HostNetwork || s.NetworkMode == "none":
		c.warn(warning.Ignored, key, "ignored with network_mode %s", s.NetworkMode)
	case s.job:
		c.warn(warning.Unavailable, key, "ignored: a one-shot service publishes no ports")
	case c.Project.Preview != nil:
		c.note(key, "not published in a preview; use `peer port-forward -n %s service/%s %d`", c.Project.Preview.Namespace, s.name, s.Ports[0].Target)
	case len(s.Ports) > maxPublishedPorts:
		c.refuse(key, "publish fewer ports, or use `network_mode: host`", "%d ports are more than %d", len(s.Ports), maxPublishedPorts)
	default:
		for _, port := range s.Ports {
			c.publish(s, port)
		}
	}
	if len(s.public) > 0 {
		var names []string
		for _, port := range s.public {
			names = append(names, portID(port.Port, port.Protocol))
		}
		where := "every node"
		switch {
		case c.Cluster.AddressPool:
			where = "an address of the pool"
		case slices.ContainsFunc(c.Cluster.Nodes, func(n Node) bool { return n.Guest }):
			where = "every node except guests"
		}
		c.note(key, "public on %s: %s", where, strings.Join(names, ", "))
		if len(c.Cluster.Nodes) > 1 {
			c.note(key, "through another node than its own, the service sees that node's address instead of the client's; `mode: host` keeps it")
		}
	}
}

func (c *converter) publish(s *service, port types.ServicePortConfig) {
	key, protocol := s.key("ports"), protocolOf(port.Protocol)
	first, _, isRange := strings.Cut(port.Published, "-")
	published, err := strconv.ParseUint(cmp.Or(first, "0"), 10, 16)
	address, addressErr := netip.ParseAddr(strings.Trim(cmp.Or(port.HostIP, "0.0.0.0"), "[]"))
	switch {
	case err != nil || addressErr != nil || port.Target < 1 || port.Target > maxPort ||
		!slices.Contains([]corev1.Protocol{corev1.ProtocolTCP, corev1.ProtocolUDP, corev1.ProtocolSCTP}, protocol):
		c.refuse(key, "write [IP:]PUBLISHED:TARGET[/tcp|udp]", "%s:%d/%s is not a valid port", port.Published, port.Target, port.Protocol)
		return
	case published == 0:
		c.warn(warning.Unavailable, key, "port %d is not published, because it has no fixed port on the host; other services reach it", port.Target)
		return
	case isRange:
		c.warn(warning.Unavailable, key, "port %d is published only on %d, the first port of %s", port.Target, published, port.Published)
	}
	id := portID(int32(published), protocol)
	target := corev1.ContainerPort{ContainerPort: int32(port.Target), Protocol: protocol}
	if !c.takePort(s, address, id, target) {
		return
	}
	if !slices.Contains(s.open, target) {
		s.open = append(s.open, target)
	}
	if !address.IsUnspecified() || port.Mode == "host" {
		target.HostPort = int32(published)
		c.publishOnNode(s, address, id, target)
		return
	}
	public := servicePort(int32(published), protocol)
	public.TargetPort = intstr.FromInt32(target.ContainerPort)
	if port.AppProtocol != "" {
		public.AppProtocol = &port.AppProtocol
	}
	s.public = append(s.public, public)
}

// publication is a port that a service has taken.
type publication struct {
	service *service
	address netip.Addr
	target  corev1.ContainerPort
}

// takePort refuses a port that is published twice. It returns false also for the second of "0.0.0.0:80:80" and "[::]:80:80".
func (c *converter) takePort(s *service, address netip.Addr, id string, target corev1.ContainerPort) bool {
	for _, other := range c.ports[id] {
		switch {
		case other.address != address && !other.address.IsUnspecified() && !address.IsUnspecified():
			continue
		case other.service != s || other.target != target || other.address.IsUnspecified() != address.IsUnspecified():
			c.refuse(s.key("ports"), "publish one of them on another port", "service %s also publishes %s", other.service.Name, id)
		}
		return false
	}
	c.ports[id] = append(c.ports[id], publication{s, address, target})
	return true
}

// publishOnNode publishes a port only on the pod's node. A port for one address must never become public on the others.
func (c *converter) publishOnNode(s *service, address netip.Addr, id string, port corev1.ContainerPort) {
	key := s.key("ports")
	s.exclusive = "it has the port " + id + " of its node"
	switch {
	case address.IsUnspecified():
		c.note(key, "public on the pod's node: %s", id)
	case address.IsLoopback():
		port.HostIP, s.shared = address.String(), append(s.shared, loopbackGroup)
		c.note(key, "on %s of the pod's node, not of this machine: %s", address, id)
	default:
		port.HostIP = address.String()
		c.note(key, "public on %s: %s", address, id)
		c.pinToAddress(s, port)
	}
	// The API identifies a container's ports by number and protocol.
	if slices.ContainsFunc(s.container.Ports, func(p corev1.ContainerPort) bool {
		return p.ContainerPort == port.ContainerPort && p.Protocol == port.Protocol
	}) {
		c.warn(warning.Unavailable, key, "ignored: %s on %s, because port %d is already published on the node", id, address, port.ContainerPort)
		return
	}
	s.container.Ports = append(s.container.Ports, port)
}

// pinToAddress keeps a service on the node that has the address of one of its ports.
func (c *converter) pinToAddress(s *service, port corev1.ContainerPort) {
	key := s.key("ports")
	i := slices.IndexFunc(c.Cluster.Nodes, func(n Node) bool { return slices.Contains(n.Addresses, port.HostIP) })
	switch {
	case i >= 0 && s.hasHostPort(port) && s.deployed.pin() != c.Cluster.Nodes[i].Name:
		c.warn(warning.Unavailable, key, "only the node %s has the address %s, but the service is not kept there%s; name that node in x-shoal.host",
			c.Cluster.Nodes[i].Name, port.HostIP, s.deployed.whereabouts())
	case i >= 0:
		c.pin(s, key, c.Cluster.Nodes[i].Name)
	case c.Cluster.Nodes != nil && s.shoal.Host == "":
		c.refuse(key, "remove the address, or name its node in x-shoal.host", "no node lists the address %s", port.HostIP)
	}
}

func servicePort(port int32, protocol corev1.Protocol) corev1.ServicePort {
	name := strings.ToLower(fmt.Sprintf("%s-%d", protocol, port))
	return corev1.ServicePort{Name: name, Port: port, Protocol: protocol, TargetPort: intstr.FromInt32(port)}
}

// declaredPorts are the container's ports that the Compose file names.
func (s *service) declaredPorts() []corev1.ServicePort {
	var ports []corev1.ServicePort
	add := func(port int64, protocol corev1.Protocol) {
		if p := servicePort(int32(port), protocol); port > 0 && port <= maxPort && !slices.Contains(ports, p) &&
			(protocol == corev1.ProtocolTCP || protocol == corev1.ProtocolUDP || protocol == corev1.ProtocolSCTP) {
			ports = append(ports, p)
		}
	}
	for _, port := range s.open {
		add(int64(port.ContainerPort), port.Protocol)
	}
	for _, port := range s.Ports[:min(len(s.Ports), maxPublishedPorts)] {
		add(int64(port.Target), protocolOf(port.Protocol))
	}
	for _, text := range s.Expose {
		number, protocol, _ := strings.Cut(text, "/")
		port, _ := strconv.ParseInt(number, 10, 32) // ranges need no entry: all ports are forwarded
		add(port, protocolOf(protocol))
	}
	slices.SortFunc(ports, func(a, b corev1.ServicePort) int {
		return cmp.Or(cmp.Compare(a.Port, b.Port), cmp.Compare(a.Name, b.Name))
	})
	return ports
}

// addServices adds the Service by which other services reach all ports, and the Service for the published ports.
func (c *converter) addServices(s *service) {
	if s.job {
		return
	}
	internal := &corev1.Service{ObjectMeta: c.meta(s, s.name), Spec: corev1.ServiceSpec{Selector: c.selector(s), Ports: s.declaredPorts()}}
	internal.Annotations = map[string]string{annotations.AllPorts: "true"}
	if s.deploy.EndpointMode == annotations.DNSRoundRobin {
		internal.Annotations[annotations.EndpointMode] = annotations.DNSRoundRobin
	}
	if len(s.aliases) > 0 {
		internal.Annotations[annotations.Names] = strings.Join(slices.Sorted(slices.Values(s.aliases)), ",")
	}
	if len(internal.Spec.Ports) == 0 {
		internal.Spec.Ports = []corev1.ServicePort{servicePort(placeholderPort, corev1.ProtocolTCP)}
	}
	// Docker sends traffic to unhealthy containers, and members of a cluster need that to become healthy. It harms nobody if there is no
	// other pod that could take the traffic.
	internal.Spec.PublishNotReadyAddresses = s.hasOneNode() && !s.global && (s.GetScale() == 1 || len(s.callsItself()) > 0)
	internal.Spec.TrafficDistribution = s.trafficDistribution()
	c.add(s.key(""), corev1.SchemeGroupVersion, internal)
	if len(s.public) == 0 {
		return
	}
	c.add(s.key("ports"), corev1.SchemeGroupVersion, &corev1.Service{
		ObjectMeta: c.meta(s, s.name+publicSuffix),
		Spec: corev1.ServiceSpec{
			Type: corev1.ServiceTypeLoadBalancer, Selector: c.selector(s), Ports: s.public,
			AllocateLoadBalancerNodePorts: new(false), IPFamilyPolicy: new(corev1.IPFamilyPolicyPreferDualStack),
			TrafficDistribution: s.trafficDistribution(),
		},
	})
}
