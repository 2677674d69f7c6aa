// Package visitors decides which nodes should get new visitors, and at which addresses. A visitor is a client from outside the cluster. The
// addresses of Ingresses, Gateways and Services, the health check for load balancers and DNS all follow [Of]. It is pure and portable.
package visitors

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"shoal/internal/rules/guest"
	"shoal/internal/rules/nodehealth"
)

const (
	// WithdrawnAnnotation is on a cordoned Node whose host is about to reboot or leave. Its value is the time until which visitors may still come.
	WithdrawnAnnotation = "shoal.io/withdrawn"
	// PublicAnnotation lists the public addresses that a node publishes instead of its private ones, at most one per IP family. A node writes it
	// under `peer set serve-addresses all`.
	PublicAnnotation = "shoal.io/public-addresses"
	// UnservedAnnotation lists the public addresses of a host at which its node would serve under that setting, for `peer why`.
	UnservedAnnotation = "shoal.io/unserved-addresses"
	// ServiceAnnotation repeats the addresses that Shoal gave a Service, from the nodes or from the pool. Other load balancer controllers do not
	// write it, so addresses that it does not list are theirs.
	ServiceAnnotation = "shoal.io/node-addresses"
	// GatewayPortsAnnotation lists the ports of a node that serve Ingresses and Gateways, such as "80,443,80/ipv6".
	GatewayPortsAnnotation = "shoal.io/gateway-ports"

	// autoscalerTaint marks a node that the cluster autoscaler is about to remove.
	autoscalerTaint = "ToBeDeletedByClusterAutoscaler"
)

// Reason says why a node should get no new visitors. It continues a sentence that begins with the node's name.
type Reason string

// The reasons. A node that has several gets the first.
const (
	Gone Reason = "has left the cluster"
	// Guest nodes would receive the traffic of all namespaces.
	Guest     Reason = "is a guest"
	Down      Reason = "is down"
	Unhealthy Reason = "is unhealthy"
	// Excluded nodes have the label node.kubernetes.io/exclude-from-external-load-balancers.
	Excluded Reason = "is excluded from load balancers"
	// Withdrawn nodes still serve the visitors who come.
	Withdrawn Reason = "is about to reboot or leave"
)

// Of returns why a node should get no new visitors, or "" if it should get them. A nil node is [Gone]. A plain cordon is no reason.
func Of(node *corev1.Node) Reason {
	switch {
	case node == nil:
		return Gone
	case guest.Is(node):
		return Guest
	}
	state := StateOf(node)
	if !MayServe(node) && (state == "" || state == Withdrawn) {
		return Excluded
	}
	return state
}

// StateOf is [Of] without the node's role. It decides the health check of a guest, whose NodePorts may be behind a load balancer.
func StateOf(node *corev1.Node) Reason {
	switch {
	case !isReady(node):
		return Down
	case nodehealth.Of(node).ShedsClients():
		return Unhealthy
	case IsWithdrawn(node):
		return Withdrawn
	}
	return ""
}

// MayServe reports whether the node's addresses are meant for visitors at all, whatever its state.
func MayServe(node *corev1.Node) bool {
	_, excluded := node.Labels[corev1.LabelNodeExcludeBalancers]
	return !excluded && !guest.Is(node)
}

// IsWithdrawn reports whether the node is about to go. The annotation counts only under a cordon, because `kubectl uncordon` leaves the
// annotation.
func IsWithdrawn(node *corev1.Node) bool {
	_, marked := node.Annotations[WithdrawnAnnotation]
	return marked && node.Spec.Unschedulable || node.DeletionTimestamp != nil || hasTaint(node, autoscalerTaint)
}

// DrainsUntil reads [WithdrawnAnnotation]. It returns the zero time for a node without a valid one.
func DrainsUntil(node *corev1.Node) time.Time {
	until, _ := time.Parse(time.RFC3339, node.Annotations[WithdrawnAnnotation]) // the zero time
	return until
}

// Remaining returns how long visitors may still come to a withdrawn node, and the line that tells a user of the wait.
func Remaining(node *corev1.Node, now time.Time) (time.Duration, string) {
	wait := max(0, DrainsUntil(node).Sub(now))
	return wait, fmt.Sprintf("%s gets no new visitors; waiting %s for load balancers and DNS caches", node.Name, wait.Round(time.Second))
}

// Select returns the nodes that should get new visitors, in the given order. If there are none, it returns the withdrawn nodes, which still serve.
func Select(nodes []*corev1.Node) []*corev1.Node {
	by := map[Reason][]*corev1.Node{}
	for _, node := range nodes {
		reason := Of(node)
		by[reason] = append(by[reason], node)
	}
	if len(by[""]) > 0 {
		return by[""]
	}
	return by[Withdrawn]
}

// Addresses returns where visitors reach a node, whatever its state: at most one address per IP family, IPv4 first. The address of a 1:1 NAT
// goes before that of [PublicAnnotation], and that before the node's internal address. In an IPv4 cluster, an IPv6 address serves only sites.
func Addresses(node *corev1.Node) []netip.Addr {
	texts := ofType(node, corev1.NodeExternalIP)
	texts = append(texts, strings.Split(node.Annotations[PublicAnnotation], ",")...)
	texts = append(texts, ofType(node, corev1.NodeInternalIP)...)
	var all []netip.Addr
	for _, text := range texts {
		address, err := netip.ParseAddr(text)
		if err == nil && !slices.ContainsFunc(all, func(other netip.Addr) bool { return other.Is4() == address.Is4() }) {
			all = append(all, address)
		}
	}
	slices.SortFunc(all, netip.Addr.Compare)
	return all
}

// IsOnNodes reports whether Shoal has published a LoadBalancer Service at the addresses of nodes.
func IsOnNodes(svc *corev1.Service) bool {
	var addresses []string
	for _, in := range svc.Status.LoadBalancer.Ingress {
		if in.IPMode == nil || *in.IPMode != corev1.LoadBalancerIPModeProxy {
			return false
		}
		addresses = append(addresses, in.IP)
	}
	return len(addresses) > 0 && svc.Annotations[ServiceAnnotation] == strings.Join(addresses, ",")
}

// Publish chooses the value of [PublicAnnotation] among a host's other addresses, which are in the kernel's order. It takes the address that the
// host has had longest, because a later one may be floating or temporary: Linux lists that one first in IPv4, and last in IPv6.
func Publish(own, others []netip.Addr) string {
	var texts []string
	for _, is4 := range []bool{true, false} {
		fits := func(a netip.Addr) bool { return a.Is4() == is4 && IsPublic(a) }
		candidates := slices.DeleteFunc(slices.Clone(others), func(a netip.Addr) bool { return !fits(a) })
		if !is4 {
			slices.Reverse(candidates)
		}
		if len(candidates) > 0 && !slices.ContainsFunc(own, fits) {
			texts = append(texts, candidates[0].String())
		}
	}
	return strings.Join(texts, ",")
}

// sharedRange is that of carrier-grade NAT (RFC 6598), which mesh VPNs use too.
var sharedRange = netip.MustParsePrefix("100.64.0.0/10")

// IsPublic reports whether an address can be reached from the internet, as far as the address itself tells.
func IsPublic(address netip.Addr) bool {
	return address.IsGlobalUnicast() && !address.IsPrivate() && !sharedRange.Contains(address)
}

func ofType(node *corev1.Node, kind corev1.NodeAddressType) (texts []string) {
	for _, address := range node.Status.Addresses {
		if address.Type == kind {
			texts = append(texts, address.Address)
		}
	}
	return texts
}

func isReady(node *corev1.Node) bool {
	unreachable := slices.ContainsFunc(node.Spec.Taints, func(t corev1.Taint) bool {
		return t.Key == corev1.TaintNodeUnreachable && t.Effect == corev1.TaintEffectNoExecute
	})
	return !unreachable && slices.ContainsFunc(node.Status.Conditions, func(c corev1.NodeCondition) bool {
		return c.Type == corev1.NodeReady && c.Status == corev1.ConditionTrue
	})
}

func hasTaint(node *corev1.Node, key string) bool {
	return slices.ContainsFunc(node.Spec.Taints, func(t corev1.Taint) bool { return t.Key == key })
}
