package diagnose

import (
	"net/netip"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"shoal/internal/rules/visitors"
	"shoal/peer/state/records"
)

// lacksEntry reports whether gateways run, but none at an address that its node offers to visitors.
func (e *evaluation) lacksEntry() bool {
	runs := false
	nodes := all[*corev1.Node](e.everything())
	for _, node := range nodes {
		runs = runs || node.Annotations[records.GatewayPortsAnnotation] != "" && len(visitors.Addresses(node)) > 0
	}
	return runs && !slices.ContainsFunc(visitors.Select(nodes), func(node *corev1.Node) bool {
		ports := strings.Split(node.Annotations[records.GatewayPortsAnnotation], ",")
		return slices.ContainsFunc(visitors.Addresses(node), func(address netip.Addr) bool {
			return slices.ContainsFunc(ports, func(port string) bool { return port != "" && strings.HasSuffix(port, "/ipv6") == address.Is6() })
		})
	})
}

// unservedText names public addresses of hosts at which sites are refused. It is empty if there are none, or the user may not list nodes.
func (e *evaluation) unservedText() string {
	for _, node := range all[*corev1.Node](e.content) {
		if addresses := node.Annotations[visitors.UnservedAnnotation]; addresses != "" && visitors.MayServe(node) {
			return " Node " + node.Name + " does not serve at " + join(strings.Split(addresses, ",")) +
				"; `peer set serve-addresses all` changes that."
		}
	}
	return ""
}
