// Package endpoints computes EndpointSlices and Endpoints from Services and pods.
//
// A pod is removed as soon as its node is unreachable, before the pod is evicted, so a Service keeps working while a failed node is handled. A
// Service's last endpoints stay, though: the node may only be paused, and an endpoint that might answer is better than none.
//
// Every peer watches every slice, so changes are minimal: an endpoint stays in its slice, and an update touches as few slices as possible.
package endpoints

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	apiequality "k8s.io/apimachinery/pkg/api/equality"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/intstr"
	"k8s.io/utils/ptr"

	"shoal/internal/rules/annotations"
	"shoal/internal/rules/networks"
	"shoal/internal/rules/nodehealth"
	"shoal/placement"
	"shoal/placement/pool"
)

// maxPerSlice is the maximum number of endpoints in a slice. It is upstream's default, and keeps the write for one changed endpoint small.
const maxPerSlice = 100

// managedBy marks the slices that this planner owns. It is the name of upstream's controller, because tools look for that name.
const managedBy = "endpointslice-controller.k8s.io"

// Plan returns the smallest change that brings a Service's EndpointSlices and Endpoints up to date. If the Service is deleted, they are
// deleted too. For a Service without a selector, or of type ExternalName, Plan only mirrors user-written Endpoints. The view must have all
// nodes, because pods on unknown nodes count as lost.
func Plan(v *placement.View, service types.NamespacedName, now time.Time) placement.Plan {
	var plan placement.Plan
	svc, ok := v.Services.Get(service.Namespace, service.Name)
	if !ok {
		removeAll(v, service, &plan)
		return plan
	}
	planMirror(v, svc, &plan)
	planBalancer(v, svc, &plan)
	if svc.Spec.Selector == nil || svc.Spec.Type == corev1.ServiceTypeExternalName {
		return plan
	}
	p := &planner{view: v, service: svc, plan: &plan}
	p.findBackends(now)
	p.sayMissingPorts()
	p.planSlices(now)
	p.planEndpoints()
	return plan
}

// removeAll deletes the managed slices and Endpoints of a deleted Service.
func removeAll(v *placement.View, service types.NamespacedName, plan *placement.Plan) {
	for _, s := range v.EndpointSlices.In(service.Namespace) {
		if by := s.Labels[discoveryv1.LabelManagedBy]; s.Labels[discoveryv1.LabelServiceName] == service.Name && (by == managedBy || by == mirroredBy) {
			plan.Add(placement.Change{Verb: placement.Delete, Object: s, UID: s.UID})
		}
	}
	if e, ok := v.Endpoints.Get(service.Namespace, service.Name); ok && e.Labels[endpointsManagedBy] == endpointsController {
		plan.Add(placement.Change{Verb: placement.Delete, Object: e, UID: e.UID})
	}
}

// planner works on one service.
type planner struct {
	view     *placement.View
	service  *corev1.Service
	plan     *placement.Plan
	backends []backend // by pod name
	// hinted maps pod UIDs to the zones of their topology-aware hints, for the address type that is being planned.
	hinted map[types.UID]string

	samePorts    []discoveryv1.EndpointPort // see slicePorts; nil if pods may differ
	samePortsKey string
}

// backend is a pod that the Service selects.
type backend struct {
	pod         *corev1.Pod
	node        *corev1.Node
	ready       bool // the pod and its node are ready
	terminating bool
	// lastResort publishes a pod as ready, though not as serving. It is set if the pod's only problem is an unreachable
	// or unhealthy node, and no other pod serves. See also awaitsOwnCheck.
	lastResort bool
	// at caches the pod's addresses of type family, because both slices and Endpoints need them.
	family discoveryv1.AddressType
	at     []string
}

func (p *planner) findBackends(now time.Time) {
	if len(p.service.Spec.Selector) == 0 {
		return
	}
	var unreachable []backend
	p.view.EachPodIn(p.service.Namespace, func(pod *placement.Pod) {
		o := pod.Object
		if placement.Finished(o) || o.Spec.NodeName == "" || o.Status.PodIP == "" && len(o.Status.PodIPs) == 0 ||
			!p.selects(o) {
			return
		}
		node, ok := p.view.Node(o.Spec.NodeName)
		if !ok || node.Object == nil || annotations.HasExited(o) {
			return
		}
		b := backend{pod: o, node: node.Object, terminating: o.DeletionTimestamp != nil}
		if !node.Lost() && !p.avoids(node, now) {
			b.ready = placement.Ready(o) && node.Ready() != corev1.ConditionFalse
			p.backends = append(p.backends, b)
		} else if !b.terminating && wasReady(o) {
			b.lastResort = true
			unreachable = append(unreachable, b)
		}
	})
	if !slices.ContainsFunc(p.backends, func(b backend) bool { return b.ready || p.leadsTo(&b) }) {
		for i := range p.backends { // a node that has returned reports its pods a moment later
			b := &p.backends[i]
			b.lastResort = !b.terminating && (wasReady(b.pod) || p.awaitsOwnCheck(b.pod)) &&
				(&placement.Node{Object: b.node}).Ready() == corev1.ConditionTrue
		}
		p.backends = append(p.backends, unreachable...)
	}
	slices.SortFunc(p.backends, func(a, b backend) int { return cmp.Compare(a.pod.Name, b.pod.Name) })
}

// awaitsOwnCheck reports whether a pod belongs to a Compose service with one replica and a health check. Docker routes to such a container
// before it is healthy, so the check may pass through the Service itself: by the service's name, or through a proxy.
func (p *planner) awaitsOwnCheck(pod *corev1.Pod) bool {
	if !networks.IsComposeService(p.service) {
		return false
	}
	deployment, exists := p.view.Deployments.Get(p.service.Namespace, p.service.Name)
	return exists && ptr.Deref(deployment.Spec.Replicas, 1) == 1 && slices.ContainsFunc(pod.Spec.Containers, func(c corev1.Container) bool {
		return c.ReadinessProbe != nil && c.ReadinessProbe.Exec != nil
	})
}

// anchorRecheck is how often a Service with a pod behind a faulty network is planned: the pods of other Services do not trigger its plan.
const anchorRecheck = 2 * time.Second

// avoids reports whether the Service does without the pods of an unhealthy node. A Service whose clients need one particular pod does not,
// nor does one whose namespace has an anchor on the node.
func (p *planner) avoids(node *placement.Node, now time.Time) bool {
	if nodehealth.StateOf(node.Object) == "" {
		return false
	}
	spec := &p.service.Spec
	local := spec.InternalTrafficPolicy != nil && *spec.InternalTrafficPolicy == corev1.ServiceInternalTrafficPolicyLocal
	verdict := nodehealth.Of(node.Object)
	if !verdict.ShedsEndpoints() || spec.ClusterIP == corev1.ClusterIPNone || spec.PublishNotReadyAddresses || local {
		return false
	}
	if verdict.NetworkFault() != "" {
		p.plan.RecheckAt(now.Add(anchorRecheck))
	}
	return !slices.ContainsFunc(p.view.Anchors(node, p.service.Namespace), func(a placement.Anchor) bool { return a.Service != p.service.Name })
}

// wasReady reports whether a pod was ready when its node last reported on it.
func wasReady(pod *corev1.Pod) bool {
	c := placement.PodCondition(pod, corev1.PodReady)
	return c != nil && (c.Status == corev1.ConditionTrue || c.Reason == placement.ReasonNodeNotReady)
}

// sayMissingPorts adds an event for each Service port that no pod has. Connections to such a port are refused, and nothing else explains why.
func (p *planner) sayMissingPorts() {
	for i := range p.service.Spec.Ports {
		port := &p.service.Spec.Ports[i]
		has := func(b backend) bool {
			_, found := targetPort(b.pod, port)
			return found
		}
		if len(p.backends) == 0 || slices.ContainsFunc(p.backends, has) {
			continue
		}
		p.plan.Say(placement.Event{
			Regarding: p.service, Type: corev1.EventTypeWarning, Reason: "TargetPortNotFound", Component: "endpoint-slice-controller",
			Message: fmt.Sprintf("Port %d leads to the port %q, and no pod that the Service selects has one of that name", port.Port, port.TargetPort.StrVal),
		})
	}
}

// selects reports whether a pod matches the Service's selector.
func (p *planner) selects(pod *corev1.Pod) bool {
	for name, value := range p.service.Spec.Selector {
		if has, ok := pod.Labels[name]; !ok || has != value {
			return false
		}
	}
	return true
}

// families returns the address types of the Service's IP families.
func (p *planner) families() []discoveryv1.AddressType {
	var types []discoveryv1.AddressType
	for _, family := range familiesOf(p.service) {
		types = append(types, discoveryv1.AddressType(family)) // the constants have the same values
	}
	return types
}

// familiesOf returns a Service's IP families.
func familiesOf(svc *corev1.Service) []corev1.IPFamily {
	if len(svc.Spec.IPFamilies) > 0 {
		return svc.Spec.IPFamilies
	}
	if ip, err := netip.ParseAddr(svc.Spec.ClusterIP); err == nil {
		return []corev1.IPFamily{pool.FamilyOf(ip)}
	}
	return []corev1.IPFamily{corev1.IPv4Protocol}
}

// addresses returns a backend's addresses of one type, in canonical form. Do not modify the slice.
func (b *backend) addresses(family discoveryv1.AddressType) []string {
	if b.family != family {
		b.family, b.at = family, addressesOf(b.pod, family)
	}
	return b.at
}

func addressesOf(pod *corev1.Pod, family discoveryv1.AddressType) []string {
	ips := pod.Status.PodIPs
	if len(ips) == 0 {
		ips = []corev1.PodIP{{IP: pod.Status.PodIP}}
	}
	var addresses []string
	for _, ip := range ips {
		address, err := netip.ParseAddr(ip.IP)
		if err == nil && address.Is6() == (family == discoveryv1.AddressTypeIPv6) {
			addresses = append(addresses, canonical(address, ip.IP))
		}
	}
	return addresses
}

// canonical returns an address in canonical form. It reuses text if that is already canonical, as it usually is.
func canonical(address netip.Addr, text string) string {
	var buffer [48]byte
	if string(address.AppendTo(buffer[:0])) == text {
		return text
	}
	return address.String()
}

// headless reports whether the service has no virtual IP.
func headless(svc *corev1.Service) bool {
	return svc.Spec.ClusterIP == "" || svc.Spec.ClusterIP == corev1.ClusterIPNone
}

// hostname returns the backend's DNS label under a headless Service, or "".
func (p *planner) hostname(b *backend) string {
	if b.pod.Spec.Subdomain == p.service.Name {
		return b.pod.Spec.Hostname
	}
	return ""
}

// endpoint builds the slice entry for a backend.
func (p *planner) endpoint(b *backend, addresses []string) discoveryv1.Endpoint {
	e := discoveryv1.Endpoint{
		Addresses: addresses,
		Conditions: discoveryv1.EndpointConditions{
			Ready: new(p.leadsTo(b)), Serving: new(b.ready), Terminating: new(b.terminating),
		},
		TargetRef: new(b.reference()),
		NodeName:  new(b.pod.Spec.NodeName),
		Hints:     p.hints(b),
	}
	if zone := b.zone(); zone != "" {
		e.Zone = &zone
	}
	if name := p.hostname(b); name != "" {
		e.Hostname = &name
	}
	return e
}

// shows reports whether an existing entry for the backend equals what endpoint would build.
func (p *planner) shows(e *discoveryv1.Endpoint, b *backend) bool {
	is := func(have *bool, want bool) bool { return have != nil && *have == want }
	same := func(have *string, want string) bool {
		return ptr.Deref(have, "") == want && (have == nil) == (want == "")
	}
	return is(e.Conditions.Ready, p.leadsTo(b)) && is(e.Conditions.Serving, b.ready) && is(e.Conditions.Terminating, b.terminating) &&
		e.TargetRef != nil && *e.TargetRef == b.reference() && e.NodeName != nil && *e.NodeName == b.pod.Spec.NodeName &&
		same(e.Zone, b.zone()) && same(e.Hostname, p.hostname(b)) && len(e.DeprecatedTopology) == 0 &&
		sameHints(e.Hints, p.hints(b))
}

// sameHints compares hints. Both are usually nil.
func sameHints(a, b *discoveryv1.EndpointHints) bool {
	return a == b || a != nil && b != nil && apiequality.Semantic.DeepEqual(a, b)
}

// leadsTo reports whether a backend's endpoint is published as ready.
func (p *planner) leadsTo(b *backend) bool {
	return p.service.Spec.PublishNotReadyAddresses || b.lastResort || b.ready && !b.terminating
}

func (b *backend) zone() string { return b.node.Labels[corev1.LabelTopologyZone] }

// hints returns the zone or node that should use an endpoint, if the Service prefers nearby endpoints (KEP-4444 and KEP-3015).
func (p *planner) hints(b *backend) *discoveryv1.EndpointHints {
	if zone := p.hinted[b.pod.UID]; zone != "" {
		return &discoveryv1.EndpointHints{ForZones: []discoveryv1.ForZone{{Name: zone}}}
	}
	distribution := trafficDistribution(p.service)
	if distribution == "" || !p.leadsTo(b) {
		return nil
	}
	var h discoveryv1.EndpointHints
	switch distribution {
	case corev1.ServiceTrafficDistributionPreferSameNode:
		h.ForNodes = []discoveryv1.ForNode{{Name: b.pod.Spec.NodeName}}
	case corev1.ServiceTrafficDistributionPreferClose, corev1.ServiceTrafficDistributionPreferSameZone:
	default:
		return nil
	}
	if zone := b.zone(); zone != "" {
		h.ForZones = []discoveryv1.ForZone{{Name: zone}}
	} else if h.ForNodes == nil {
		return nil
	}
	return &h
}

func (b *backend) reference() corev1.ObjectReference {
	return corev1.ObjectReference{Kind: "Pod", Namespace: b.pod.Namespace, Name: b.pod.Name, UID: b.pod.UID}
}

// port is a Service port with its target port number on one pod.
type port struct {
	service *corev1.ServicePort
	number  int32
}

// ports resolves the Service's ports for a backend. It skips named ports that the pod does not have.
func (p *planner) ports(b *backend) []port {
	var ports []port
	for i := range p.service.Spec.Ports {
		sp := &p.service.Spec.Ports[i]
		if number, ok := targetPort(b.pod, sp); ok {
			ports = append(ports, port{sp, number})
		}
	}
	return ports
}

func targetPort(pod *corev1.Pod, sp *corev1.ServicePort) (int32, bool) {
	if sp.TargetPort.Type == intstr.Int {
		return cmp.Or(sp.TargetPort.IntVal, sp.Port), true
	}
	find := func(ports []corev1.ContainerPort) (int32, bool) {
		for _, cp := range ports {
			if cp.Name == sp.TargetPort.StrVal && cmp.Or(cp.Protocol, corev1.ProtocolTCP) == cmp.Or(sp.Protocol, corev1.ProtocolTCP) {
				return cp.ContainerPort, true
			}
		}
		return 0, false
	}
	for i := range pod.Spec.Containers {
		if n, ok := find(pod.Spec.Containers[i].Ports); ok {
			return n, true
		}
	}
	for i := range pod.Spec.InitContainers {
		c := &pod.Spec.InitContainers[i]
		if c.RestartPolicy == nil || *c.RestartPolicy != corev1.ContainerRestartPolicyAlways {
			continue
		}
		if n, ok := find(c.Ports); ok {
			return n, true
		}
	}
	return 0, false
}
