package placement

import (
	"net/netip"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"shoal/internal/rules/guest"
)

// HostPortsAnnotation is where a node lists the ports of its addresses that are taken by programs of the host and by pods' host ports, as
// "tcp/22,udp/53". A node without it gives its addresses to no Service.
const HostPortsAnnotation = "shoal.io/host-ports"

// balancers are the Services of type LoadBalancer, which share the ports of the nodes' addresses.
type balancers struct {
	own map[types.NamespacedName]*corev1.Service // of the view's shard
	// all are those of the whole cluster, as they were told last; known says that they were.
	all   []*corev1.Service
	known bool
	given Given
}

// Given are the addresses that Services of type LoadBalancer have for themselves, out of a pool.
type Given struct {
	// Pooled says that there is a pool. Without one, Services have the nodes' addresses.
	Pooled bool
	// Of has them sorted, at most one of each IP version.
	Of map[types.NamespacedName][]string
}

// LearnGiven tells the view which addresses were given. It comes before LearnBalancers: until then no Service gets any.
func (v *View) LearnGiven(given Given) {
	before := v.balancers.given
	v.balancers.given = given
	for key := range v.balancers.own {
		if v.balancers.known && (before.Pooled != given.Pooled || !slices.Equal(before.Of[key], given.Of[key])) {
			v.mark(KindService, key)
		}
	}
}

// Given are the addresses that Services have for themselves.
func (v *View) Given() Given { return v.balancers.given }

// LearnBalancers tells the view all Services of type LoadBalancer there are: those of other shards take ports as well. Services that want a port
// of one that has changed are planned again.
func (v *View) LearnBalancers(all []*corev1.Service) {
	before, known := v.balancers.all, v.balancers.known
	v.balancers.all, v.balancers.known = all, true
	if !known {
		v.markBalancers()
		return
	}
	changed := map[*corev1.Service]bool{}
	for _, list := range [][]*corev1.Service{before, all} {
		for _, svc := range list {
			changed[svc] = !changed[svc] // true for those that are in one list only
		}
	}
	ports := map[int32]bool{}
	for svc, is := range changed {
		for i := range svc.Spec.Ports {
			ports[svc.Spec.Ports[i].Port] = ports[svc.Spec.Ports[i].Port] || is
		}
	}
	v.markBalancersOn(ports)
}

func (v *View) markBalancersOn(ports map[int32]bool) {
	for key, svc := range v.balancers.own {
		if slices.ContainsFunc(svc.Spec.Ports, func(p corev1.ServicePort) bool { return ports[p.Port] }) {
			v.mark(KindService, key)
		}
	}
}

// Balancers lists the Services of type LoadBalancer of the whole cluster, in no particular order. It reports false until they were told.
func (v *View) Balancers() ([]*corev1.Service, bool) {
	if !v.balancers.known {
		return nil, false
	}
	list := make([]*corev1.Service, 0, len(v.balancers.all))
	for _, svc := range v.balancers.own {
		list = append(list, svc)
	}
	for _, svc := range v.balancers.all {
		if _, own := v.Services.byKey[keyOf(svc)]; !own { // of its own the view knows better
			list = append(list, svc)
		}
	}
	return list, true
}

// noteBalancer also marks the Services that may get the ports of the previous version. LearnBalancers does not suffice for that: it may come
// first, while the view still has the previous version.
func (v *View) noteBalancer(svc *corev1.Service, gone bool) {
	previous := v.balancers.own[keyOf(svc)]
	if gone || svc.Spec.Type != corev1.ServiceTypeLoadBalancer {
		delete(v.balancers.own, keyOf(svc))
	} else {
		v.balancers.own[keyOf(svc)] = svc
	}
	if previous == nil || !v.balancers.known {
		return
	}
	ports := map[int32]bool{}
	for i := range previous.Spec.Ports {
		ports[previous.Spec.Ports[i].Port] = true
	}
	v.markBalancersOn(ports)
}

func (v *View) markBalancers() {
	for key := range v.balancers.own {
		v.mark(KindService, key)
	}
}

// touchBalancers marks the Services whose addresses depend on a node.
func (v *View) touchBalancers(old, o *corev1.Node) {
	if v.balancers.known && !v.balancers.given.Pooled && outside(old) != outside(o) {
		v.markBalancers()
	}
}

// Outside is where clients from outside the cluster reach Services on a node.
type Outside struct{ addresses, taken string }

// Outside is where clients from outside reach Services on this node: its addresses, as long as it is ready. A guest has none: it
// would get the traffic of all namespaces.
// https://kubernetes.io/docs/reference/labels-annotations-taints/#node-kubernetes-io-exclude-from-external-load-balancers
func (n *Node) Outside() Outside { return outside(n.Object) }

// OutsideOf is the same for who has no view.
func OutsideOf(o *corev1.Node) Outside { return outside(o) }

func outside(o *corev1.Node) Outside {
	if o == nil || guest.Is(o) || lost(o) || readyStatus(o) != corev1.ConditionTrue {
		return Outside{}
	}
	taken, tells := o.Annotations[HostPortsAnnotation]
	if _, excluded := o.Labels[corev1.LabelNodeExcludeBalancers]; excluded || !tells {
		return Outside{}
	}
	return Outside{strings.Join(ClientAddresses(o), ","), taken}
}

// NodeAddresses are a node's addresses among its cluster: one, or one of each IP version.
func NodeAddresses(o *corev1.Node) []string {
	var all []string
	for _, address := range o.Status.Addresses {
		if address.Type == corev1.NodeInternalIP {
			all = append(all, address.Address)
		}
	}
	return all
}

// PublicAddress is the IPv4 address of a 1:1 NAT in front of a node, or "".
func PublicAddress(o *corev1.Node) string {
	for _, address := range o.Status.Addresses {
		if address.Type == corev1.NodeExternalIP {
			return address.Address
		}
	}
	return ""
}

// ClientAddresses are NodeAddresses, with the public address in place of the private IPv4 address.
func ClientAddresses(o *corev1.Node) []string {
	all := NodeAddresses(o)
	if public := PublicAddress(o); public != "" && len(all) > 0 {
		all[0] = public
	}
	return all
}

// Addresses are where clients may try; none if they should not.
func (o Outside) Addresses() []netip.Addr {
	var all []netip.Addr
	for text := range strings.SplitSeq(o.addresses, ",") {
		if address, err := netip.ParseAddr(text); err == nil {
			all = append(all, address)
		}
	}
	return all
}

// Taken reports whether the host needs a port itself, given as "tcp/80".
func (o Outside) Taken(port string) bool { return slices.Contains(strings.Split(o.taken, ","), port) }
