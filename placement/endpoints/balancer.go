package endpoints

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/utils/ptr"

	"shoal/internal/rules/visitors"
	"shoal/placement"
	"shoal/placement/pool"
)

const (
	addressesAnnotation = visitors.ServiceAnnotation
	// maxNodeAddresses limits a Service's node addresses per IP family. Clients need only a few, and each change of the list is a write.
	maxNodeAddresses = 100

	balancerComponent = "service-controller"
)

// planBalancer publishes a LoadBalancer Service's addresses from the IP pool. Without a pool it publishes the addresses of all ready nodes
// or, with externalTrafficPolicy Local, of the nodes that have a ready endpoint. Node addresses have the IP mode Proxy, so that clients in
// the cluster also go through the node: only the node knows which of its ports are free.
//
// Services that another controller manages, or has managed, are left alone. Nothing changes until all shards have reported their ports.
func planBalancer(v *placement.View, svc *corev1.Service, plan *placement.Plan) {
	if svc.Spec.Type != corev1.ServiceTypeLoadBalancer {
		return // the API clears the addresses when the type changes
	}
	all, known := v.Balancers()
	if !known || !ownAddresses(v, svc) {
		return
	}
	var addresses []string
	mode := corev1.LoadBalancerIPModeProxy
	pooled := v.Given().Pooled
	if pooled {
		mode = corev1.LoadBalancerIPModeVIP
		addresses = v.Given().Of[types.NamespacedName{Namespace: svc.Namespace, Name: svc.Name}]
	} else if wantsNodes(svc) {
		var refusal string
		if addresses, refusal = nodeAddresses(v, svc, all); refusal != "" {
			plan.Say(Unbalanced(svc, refusal))
		}
	}
	if unmet := pool.Unmet(svc); !pooled && len(unmet) > 0 && svc.Spec.LoadBalancerClass == nil && svc.DeletionTimestamp == nil {
		outcome := "It waits for `peer set address-pool`, or for another controller"
		if wantsNodes(svc) {
			outcome = "It keeps the nodes' addresses until `peer set address-pool`"
		}
		plan.Say(Unassigned(svc, fmt.Sprintf("The Service %s, but there is no IP pool. %s", unmet[0], outcome)))
	}
	have := ingressOf(svc)
	if slices.Equal(have, addresses) && (len(have) == 0 ||
		ptr.Deref(svc.Status.LoadBalancer.Ingress[0].IPMode, "") == mode && svc.Annotations[addressesAnnotation] == strings.Join(have, ",")) {
		return
	}
	want := svc.DeepCopy()
	delete(want.Annotations, addressesAnnotation)
	if !pooled && wantsNodes(svc) && len(pool.Requests(svc)) > 0 {
		want.Annotations[addressesAnnotation] = "" // so that it still wants the nodes after a time in which none served it
	}
	want.Status.LoadBalancer.Ingress = nil
	for _, address := range addresses {
		want.Status.LoadBalancer.Ingress = append(want.Status.LoadBalancer.Ingress, corev1.LoadBalancerIngress{
			IP: address, IPMode: new(mode),
		})
	}
	var events []placement.Event
	if len(addresses) > 0 {
		if want.Annotations == nil {
			want.Annotations = map[string]string{}
		}
		want.Annotations[addressesAnnotation] = strings.Join(addresses, ",")
		if len(have) == 0 {
			events = append(events, placement.Event{
				Regarding: svc, Type: corev1.EventTypeNormal, Reason: "EnsuredLoadBalancer", Component: balancerComponent, Message: "Ensured load balancer",
			})
		}
	}
	plan.Add(placement.Updating(placement.UpdateStatus, svc, want, events...))
}

// Unbalanced returns the event for a Service that gets no address.
func Unbalanced(svc *corev1.Service, reason string) placement.Event {
	return placement.Event{
		Regarding: svc, Type: corev1.EventTypeWarning, Reason: "SyncLoadBalancerFailed", Component: balancerComponent,
		Message: "Error syncing load balancer: " + reason,
	}
}

// Unassigned returns the event for a Service that lacks an address that it requests, although the pool has not refused the Service.
func Unassigned(svc *corev1.Service, message string) placement.Event {
	return placement.Event{
		Regarding: svc, Type: corev1.EventTypeWarning, Reason: "RequestedAddressNotAssigned", Component: balancerComponent, Message: message,
	}
}

// wantsNodes reports whether a LoadBalancer Service leaves its address to Shoal: it names no class, and requests no address. A request by
// annotation does not take the nodes' addresses from a Service that has had addresses.
func wantsNodes(svc *corev1.Service) bool {
	_, served := svc.Annotations[addressesAnnotation]
	served = served || len(svc.Status.LoadBalancer.Ingress) > 0
	requests := pool.Requests(svc)
	waits := len(requests) > 0 && (requests[0].Source == pool.SpecField || !served)
	return svc.Spec.LoadBalancerClass == nil && !waits && svc.DeletionTimestamp == nil
}

// ownAddresses reports whether all addresses of a Service came from this planner.
func ownAddresses(v *placement.View, svc *corev1.Service) bool {
	return ours(svc, v.Given().Of[types.NamespacedName{Namespace: svc.Namespace, Name: svc.Name}], func(ip string) bool {
		return slices.ContainsFunc(v.Slots(), func(n *placement.Node) bool {
			return slices.Contains(placement.NodeAddresses(n.Object), ip) || slices.Contains(placement.ClientAddresses(n.Object), ip)
		})
	})
}

// ours recognizes this planner's addresses by the pool's assignment and by the annotation. Replacing the Service from a file can lose the
// annotation, so node addresses in IP mode Proxy also count as ours.
func ours(svc *corev1.Service, given []string, isNode func(ip string) bool) bool {
	have := ingressOf(svc)
	if len(have) == 0 || svc.Annotations[addressesAnnotation] == strings.Join(have, ",") || slices.Equal(have, given) {
		return true
	}
	return !slices.ContainsFunc(svc.Status.LoadBalancer.Ingress, func(in corev1.LoadBalancerIngress) bool {
		return ptr.Deref(in.IPMode, "") != corev1.LoadBalancerIPModeProxy || !isNode(in.IP)
	})
}

func ingressOf(svc *corev1.Service) []string {
	var texts []string
	for _, in := range svc.Status.LoadBalancer.Ingress {
		texts = append(texts, cmp.Or(in.IP, in.Hostname))
	}
	return texts
}

// nodeAddresses returns the node addresses for a Service, sorted, or the reason why it gets none.
func nodeAddresses(v *placement.View, svc *corev1.Service, all []*corev1.Service) (addresses []string, refusal string) {
	if refusal := reservedPort(svc); refusal != "" {
		return nil, refusal
	}
	ports, owners := outerPorts(svc), portOwners(v, all)
	for _, port := range ports {
		if owner := owners[port]; owner != nil && (owner.Namespace != svc.Namespace || owner.Name != svc.Name) {
			return nil, fmt.Sprintf("port %s is taken by Service %s/%s", port, owner.Namespace, owner.Name)
		}
	}
	serves := func(string) bool { return true }
	if svc.Spec.ExternalTrafficPolicy == corev1.ServiceExternalTrafficPolicyLocal {
		serves = servingNodes(v, svc)
	}
	found := map[corev1.IPFamily][]netip.Addr{}
	withdrawn := map[corev1.IPFamily][]netip.Addr{}
	inUse, ofGateway := "", ""
	for _, node := range v.Slots() {
		at := node.Outside()
		if !serves(node.Name) {
			continue
		}
		for _, address := range at.Addresses() {
			if i := slices.IndexFunc(ports, at.Taken); i >= 0 {
				inUse = ports[i]
				if at.OfGateway(inUse) {
					ofGateway = inUse
				}
				continue
			}
			into := found
			if at.Withdrawn {
				into = withdrawn
			}
			into[pool.FamilyOf(address)] = append(into[pool.FamilyOf(address)], address)
		}
	}
	if len(found) == 0 {
		found = withdrawn
	}
	families := familiesOf(svc)
	for _, family := range []corev1.IPFamily{corev1.IPv4Protocol, corev1.IPv6Protocol} {
		if !slices.Contains(families, family) {
			continue
		}
		slices.SortFunc(found[family], netip.Addr.Compare)
		distinct := slices.Compact(found[family])
		for _, address := range distinct[:min(len(distinct), maxNodeAddresses)] {
			addresses = append(addresses, address.String())
		}
	}
	switch {
	case len(addresses) > 0:
		return addresses, ""
	case len(found) > 0:
		return nil, fmt.Sprintf("the Service has %s addresses only, and the nodes have none", families[0])
	case ofGateway != "":
		return nil, fmt.Sprintf("port %s is in use by the built-in gateway, which serves an Ingress or a Gateway on it", ofGateway)
	case inUse != "":
		return nil, fmt.Sprintf("port %s is in use on every node, by the host itself or as a pod's host port", inUse)
	}
	return nil, ""
}

// outerPorts lists the ports that a Service needs on each node's address, in the format of placement.HostPortsAnnotation.
func outerPorts(svc *corev1.Service) []string {
	ports := make([]string, len(svc.Spec.Ports))
	for i, port := range svc.Spec.Ports {
		ports[i] = fmt.Sprintf("%s/%d", strings.ToLower(string(cmp.Or(port.Protocol, corev1.ProtocolTCP))), port.Port)
	}
	return ports
}

// Ports that no Service gets on a node's address, whether or not they are in use.
const (
	sshPort                     = 22
	firstNodePort, lastNodePort = 30000, 32767
)

// reservedPort returns a message if a Service uses a reserved port, or "".
func reservedPort(svc *corev1.Service) string {
	for _, port := range svc.Spec.Ports {
		switch {
		case port.Port == sshPort && cmp.Or(port.Protocol, corev1.ProtocolTCP) == corev1.ProtocolTCP:
			return fmt.Sprintf("port tcp/%d belongs to the nodes, for SSH", sshPort)
		case port.Port >= firstNodePort && port.Port <= lastNodePort:
			return fmt.Sprintf("port %d is one of the node ports, %d-%d", port.Port, firstNodePort, lastNodePort)
		}
	}
	return ""
}

// portOwners assigns each port to one Service: the one that already has it, or else the oldest that can get all of its ports. Every shard's
// leader computes the same result. If two leaders assigned one port concurrently, the older Service keeps it.
func portOwners(v *placement.View, all []*corev1.Service) map[string]*corev1.Service {
	has := func(svc *corev1.Service) int { return min(1, len(svc.Status.LoadBalancer.Ingress)) }
	slices.SortFunc(all, func(a, b *corev1.Service) int {
		return cmp.Or(cmp.Compare(has(b), has(a)), a.CreationTimestamp.Compare(b.CreationTimestamp.Time),
			cmp.Compare(a.Namespace, b.Namespace), cmp.Compare(a.Name, b.Name))
	})
	owners := map[string]*corev1.Service{}
	for _, svc := range all {
		ports := outerPorts(svc)
		taken := slices.ContainsFunc(ports, func(port string) bool { return owners[port] != nil })
		if taken || !wantsNodes(svc) || reservedPort(svc) != "" || !ownAddresses(v, svc) {
			continue
		}
		for _, port := range ports {
			owners[port] = svc
		}
	}
	return owners
}

// servingNodes returns a function that reports whether the named node has a ready endpoint of the Service.
func servingNodes(v *placement.View, svc *corev1.Service) func(node string) bool {
	serving := map[string]bool{}
	for _, s := range v.EndpointSlices.In(svc.Namespace) {
		if s.Labels[discoveryv1.LabelServiceName] != svc.Name {
			continue
		}
		for i := range s.Endpoints {
			if e := &s.Endpoints[i]; e.NodeName != nil && ptr.Deref(e.Conditions.Ready, true) {
				serving[*e.NodeName] = true
			}
		}
	}
	return func(node string) bool { return serving[node] }
}
