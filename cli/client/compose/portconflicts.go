package compose

import (
	"fmt"
	"net/netip"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"shoal/internal/warning"
)

// RiskTakenPort is the value of --allow that sets Input.MayDisplace.
const RiskTakenPort = "taken-port"

// portConflict is what else wants a port of the nodes' addresses.
type portConflict struct {
	message, remedy string
	// displaces is set if a pod's host port would take the traffic. Otherwise the host keeps the port while it uses it.
	displaces bool
}

// conflictOn returns the zero value for a free port.
func (c *converter) conflictOn(port int32, id string) portConflict {
	const usePool = "publish another port, or set address-pool"
	gateway := c.Cluster.Gateway || c.needsGateway()
	switch holder := c.Cluster.Ports[id]; {
	case holder != "":
		return conflictWithService(id, holder)
	case port == c.Cluster.PeerPort || id == "10250/TCP" || id == "10256/TCP":
		return portConflict{"the peers listen on " + id, usePool, false}
	case port == sshPort || port >= firstNodePort && port <= lastNodePort:
		return portConflict{"the nodes reserve " + id, usePool, false}
	case isWebPort(id) && gateway:
		return portConflict{"the built-in ingress controller serves " + id, "remove the port and set x-shoal.url, or publish another port", true}
	}
	return portConflict{}
}

// conflictOnHost is conflictOn for a port of one node. It also counts a Service that has lost the port, as to this host port.
func (c *converter) conflictOnHost(port int32, id string) portConflict {
	if holder := c.Cluster.AwaitedPorts[id]; holder != "" && c.Cluster.Ports[id] == "" {
		return conflictWithService(id, holder)
	}
	return c.conflictOn(port, id)
}

func conflictWithService(id, holder string) portConflict {
	return portConflict{id + " is taken by Service " + holder, "publish another port, or serve HTTP by hostname with x-shoal.url", true}
}

// needsGateway reports whether the project itself asks for routes.
func (c *converter) needsGateway() bool {
	return c.fromLabels || slices.ContainsFunc(c.services, (*service).hasURL)
}

func isWebPort(id string) bool { return id == "80/TCP" || id == "443/TCP" }

func portID(port int32, protocol corev1.Protocol) string { return fmt.Sprintf("%d/%s", port, protocol) }

// checkPorts checks every form of a published port. It follows convertPlacement, because a guest has neither the gateway nor LoadBalancer ports.
func (c *converter) checkPorts(s *service) {
	key := s.key("ports")
	for _, port := range s.public {
		if c.Cluster.AddressPool { // the Service then has an address of its own
			break
		}
		id := portID(port.Port, port.Protocol)
		if isWebPort(id) && !c.needsGateway() && c.holdsPort(s, port) { // a later Ingress of another project must not stop this one
			c.warnOfWebPort(s, id)
			continue
		}
		if conflict := c.conflictOn(port.Port, id); conflict.message != "" {
			c.refuse(key, conflict.remedy, "%s", conflict.message)
		} else if isWebPort(id) {
			c.warnOfWebPort(s, id)
		}
	}
	if c.isGuest(s.node) {
		return
	}
	for _, port := range s.container.Ports {
		if port.HostPort == 0 || !c.isOnNodeAddress(port.HostIP) {
			continue
		}
		id := portID(port.HostPort, port.Protocol)
		if conflict := c.conflictOnHost(port.HostPort, id); conflict.message != "" {
			c.reportHostPort(s, port, conflict)
		} else if isWebPort(id) {
			c.warnOfWebPort(s, id)
		}
	}
	if s.pod.Spec.HostNetwork { // whether it listens on the ports that it declares is unknown
		for _, port := range s.declaredPorts() {
			if conflict := c.conflictOnHost(port.Port, portID(port.Port, port.Protocol)); conflict.message != "" {
				c.warn(warning.Unavailable, s.key("network_mode"), "%s; a service on the node's network must not listen on port %d", conflict.message,
					port.Port)
			}
		}
	}
}

func (c *converter) warnOfWebPort(s *service, id string) {
	c.warn(warning.Unavailable, s.key("ports"), "while this service has %s, no Ingress is served on that port; x-shoal.url shares it", id)
}

// holdsPort reports whether the cluster has given a port on every node to a service.
func (c *converter) holdsPort(s *service, port corev1.ServicePort) bool {
	old := c.namespaceService(s.name + publicSuffix)
	return old != nil && old.Labels[ProjectLabel] == c.release && len(old.Status.LoadBalancer.Ingress) > 0 &&
		slices.ContainsFunc(old.Spec.Ports, func(other corev1.ServicePort) bool { return other.Port == port.Port && other.Protocol == port.Protocol })
}

// isOnNodeAddress reports whether a host port may be on an address with the gateway and the LoadBalancer ports.
func (c *converter) isOnNodeAddress(hostIP string) bool {
	address, err := netip.ParseAddr(hostIP)
	return err != nil || !address.IsLoopback() &&
		(c.Cluster.Nodes == nil || slices.ContainsFunc(c.Cluster.Nodes, func(n Node) bool { return slices.Contains(n.Addresses, hostIP) }))
}

// reportHostPort refuses a port that displaces something.
func (c *converter) reportHostPort(s *service, port corev1.ContainerPort, conflict portConflict) {
	key := s.key("ports")
	switch {
	case !conflict.displaces:
		c.warn(warning.Unavailable, key, "%s; while the host uses the port, its traffic does not reach this service", conflict.message)
	case c.MayDisplace:
		c.warn(warning.Accepted, key, "%s; on its node, this service gets those requests instead: %s", conflict.message, conflict.remedy)
	case port.HostIP != "" && c.Cluster.Nodes == nil:
		c.warn(warning.Incomplete, key, "%s; the nodes are unknown, so it was not checked that %s is not one's own address", conflict.message,
			port.HostIP)
	default:
		c.refuse(key, conflict.remedy+"; --allow "+RiskTakenPort+" overrides that",
			"%s; on its node, this service would get those requests instead", conflict.message)
	}
}

func (c *converter) isDeployedPort(port corev1.ContainerPort) bool {
	return slices.ContainsFunc(c.Cluster.Workloads, func(w Workload) bool {
		return len(w.Spec.Containers) > 0 && slices.ContainsFunc(w.Spec.Containers[0].Ports, func(old corev1.ContainerPort) bool {
			return old.HostPort == port.HostPort && protocolOf(string(old.Protocol)) == port.Protocol && c.isOnNodeAddress(old.HostIP)
		})
	})
}
