package compile

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/utils/ptr"
	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"

	"shoal/mesh/gateway/table"
)

// Gateways has the Gateway API objects. All but ReferenceGrants get a status.
type Gateways struct {
	Classes      []*gatewayv1.GatewayClass
	Gateways     []*gatewayv1.Gateway
	ListenerSets []*gatewayv1.ListenerSet
	HTTPRoutes   []*gatewayv1.HTTPRoute
	GRPCRoutes   []*gatewayv1.GRPCRoute
	TLSRoutes    []*gatewayv1.TLSRoute
	TCPRoutes    []*gatewayv1.TCPRoute
	UDPRoutes    []*gatewayv1.UDPRoute
	Grants       []*gatewayv1.ReferenceGrant
	Policies     []*gatewayv1.BackendTLSPolicy
	// Namespaces has the labels of each namespace.
	Namespaces map[string]map[string]string
}

// RouteKey names a route.
type RouteKey struct {
	Kind string
	types.NamespacedName
}

// kinds are the route kinds that each listener protocol supports.
var kinds = map[gatewayv1.ProtocolType][]gatewayv1.Kind{
	gatewayv1.HTTPProtocolType:  {kindHTTP, kindGRPC},
	gatewayv1.HTTPSProtocolType: {kindHTTP, kindGRPC},
	gatewayv1.TLSProtocolType:   {kindTLS},
	gatewayv1.TCPProtocolType:   {kindTCP},
	gatewayv1.UDPProtocolType:   {kindUDP},
}

// Kinds of routes.
const (
	kindHTTP = "HTTPRoute"
	kindGRPC = "GRPCRoute"
	kindTLS  = "TLSRoute"
	kindTCP  = "TCPRoute"
	kindUDP  = "UDPRoute"
)

// Kinds that routes attach to.
const (
	kindGateway     = "Gateway"
	kindListenerSet = "ListenerSet"
)

// gateway is a Gateway or a ListenerSet, with its compiled listeners.
type gateway struct {
	metav1.Object
	kind      gatewayv1.Kind
	of        *gatewayv1.Gateway // the Gateway itself, or the ListenerSet's parent
	listeners []*gatewayListener
	// names are the ports and hostnames in use. A Gateway and its ListenerSets share the map, because their listeners must be
	// distinct.
	names map[listenerName]bool
	sets  int32 // the number of ListenerSets attached to a Gateway
}

type listenerName struct {
	port     gatewayv1.PortNumber
	udp      bool
	hostname string
}

// gatewayListener is one listener of a Gateway.
type gatewayListener struct {
	gatewayv1.Listener
	status   gatewayv1.ListenerStatus
	kinds    []gatewayv1.Kind
	into     *listener                         // nil if it is not served
	problem  bool                              // it is not programmed
	conflict gatewayv1.ListenerConditionReason // "" if there is none
}

// gateways compiles Gateways, the oldest first, and then their routes.
func (c *compiler) gateways() {
	ours := map[string]bool{}
	for _, class := range c.Classes {
		if class.Spec.ControllerName != Controller {
			continue
		}
		ours[class.Name] = class.DeletionTimestamp == nil
		accepted := condition(class, string(gatewayv1.GatewayClassConditionStatusAccepted), string(gatewayv1.GatewayClassReasonAccepted), "")
		if class.Spec.ParametersRef != nil {
			ours[class.Name] = false
			accepted = failure(class, accepted.Type, string(gatewayv1.GatewayClassReasonInvalidParameters), "this controller has no parameters")
		}
		c.result.GatewayClasses[class.Name] = []metav1.Condition{accepted}
	}
	all := map[parent]*gateway{}
	for _, o := range sorted(c.Gateways.Gateways) {
		if ours[string(o.Spec.GatewayClassName)] && o.DeletionTimestamp == nil {
			g := &gateway{Object: o, kind: kindGateway, of: o, names: map[listenerName]bool{}}
			c.listenAll(g, o.Spec.Listeners)
			all[parent{kindGateway, keyOf(o)}] = g
		}
	}
	sets := c.listenerSets(all)
	c.routes(all)
	for _, finish := range sets {
		finish()
	}
	for key, g := range all {
		if key.kind == kindGateway {
			c.result.Gateways[key.NamespacedName] = g.finish()
		}
	}
}

// parent identifies a Gateway or ListenerSet that routes can attach to.
type parent struct {
	kind gatewayv1.Kind
	types.NamespacedName
}

// listenAll compiles the listeners in order, so the earlier one wins a conflict.
func (c *compiler) listenAll(g *gateway, all []gatewayv1.Listener) {
	for _, one := range all {
		l := &gatewayListener{Listener: one, status: gatewayv1.ListenerStatus{Name: one.Name}}
		g.listeners = append(g.listeners, l)
		c.listen(g, l)
	}
}

// set adds or replaces a condition of the listener. A problem makes the condition false, and the listener not programmed.
func (l *gatewayListener) set(g *gateway, kind gatewayv1.ListenerConditionType, reason gatewayv1.ListenerConditionReason, problem string) {
	made := condition(g, string(kind), string(reason), "")
	if problem != "" {
		made = failure(g, string(kind), string(reason), problem)
		l.problem = true
	}
	l.status.Conditions = slices.DeleteFunc(l.status.Conditions, func(c metav1.Condition) bool { return c.Type == made.Type })
	l.status.Conditions = append(l.status.Conditions, made)
}

// listen adds a Gateway's listener to the table, or records in its conditions why it is not served.
func (c *compiler) listen(g *gateway, l *gatewayListener) {
	l.set(g, gatewayv1.ListenerConditionAccepted, gatewayv1.ListenerReasonAccepted, "")
	l.set(g, gatewayv1.ListenerConditionResolvedRefs, gatewayv1.ListenerReasonResolvedRefs, "")
	l.routeKinds(g)
	refuse := func(reason gatewayv1.ListenerConditionReason, format string, args ...any) {
		l.set(g, gatewayv1.ListenerConditionAccepted, reason, fmt.Sprintf(format, args...))
	}
	protocol := table.Protocol(l.Protocol)
	if _, known := kinds[l.Protocol]; !known {
		refuse(gatewayv1.ListenerReasonUnsupportedProtocol, "protocol %s is not supported; use HTTP, HTTPS, TLS, TCP or UDP", l.Protocol)
		return
	}
	if protocol == table.UDP && !c.Pooled { // at the nodes' addresses it would conflict with other UDP users
		refuse(gatewayv1.ListenerReasonUnsupportedProtocol, "UDP listeners need an IP pool: peer set address-pool")
		return
	}
	if l.Filters != nil && len(l.Filters.Requests) > 0 { // one may be the only check of who sends a request
		refuse(gatewayv1.ListenerReasonUnsupportedValue, "a listener's filters are not supported; put them on the rules of its routes")
		return
	}
	if slices.ContainsFunc(g.of.Spec.Addresses, func(a gatewayv1.GatewaySpecAddress) bool { return a.Routability != "" }) {
		refuse(gatewayv1.ListenerReasonUnsupportedValue, "the routability of an address is not supported: the listener would be reachable from outside the cluster")
		return
	}
	at := c.frontOf(g, l)
	if why := c.Taken[int(l.Port)]; why != "" && !c.Pooled {
		refuse(gatewayv1.ListenerReasonPortUnavailable, "port %d is not served: %s", l.Port, why)
		return
	}
	wants := table.Listener{
		Name: fmt.Sprintf("%s/%s/%s", g.GetNamespace(), g.GetName(), l.Name), Protocol: protocol,
		Hostname: l.hostname(),
	}
	if g.kind != kindGateway {
		wants.Name = strings.ToLower(string(g.kind)) + "/" + wants.Name // there may be a Gateway of the same name
	}
	if protocol == table.HTTPS || protocol == table.TLS {
		wants.TLS = &table.ListenerTLS{Passthrough: l.TLS != nil && ptr.Deref(l.TLS.Mode, "") == gatewayv1.TLSModePassthrough}
		if wants.TLS.Passthrough && protocol == table.HTTPS {
			refuse(gatewayv1.ListenerReasonUnsupportedValue, "the mode Passthrough needs the protocol TLS")
			return
		}
		if !wants.TLS.Passthrough {
			c.listenerCertificates(g, l, wants.TLS)
			if reason, problem := c.clientCAs(g, l, wants.TLS); problem != "" {
				l.set(g, gatewayv1.ListenerConditionResolvedRefs, reason, problem)
				refuse(gatewayv1.ListenerReasonNoValidCACertificate, "%s", problem)
				return
			}
		}
	}
	if c.Pooled && at.at == "" {
		return // the IP pool has not assigned an address yet
	}
	into, reason, problem := c.join(g, l, at, wants)
	if problem != "" {
		l.conflict = reason
		conflict := condition(g, string(gatewayv1.ListenerConditionConflicted), string(reason), problem)
		l.status.Conditions = append(l.status.Conditions, conflict)
		refuse(reason, "%s", problem)
		return
	}
	l.into = into
}

// join adds a listener to a port, unless the Gateway has another one for that port and hostname, or another namespace owns the
// hostname.
func (c *compiler) join(g *gateway, l *gatewayListener, at front, wants table.Listener) (*listener, gatewayv1.ListenerConditionReason, string) {
	port, name := c.portAt(at), listenerName{gatewayv1.PortNumber(at.number), at.udp, wants.Hostname}
	if problem := port.otherProtocol(wants); problem != "" {
		return nil, gatewayv1.ListenerReasonProtocolConflict, problem
	}
	if g.names[name] {
		return nil, gatewayv1.ListenerReasonHostnameConflict, "the Gateway has another listener for this port and hostname"
	}
	if problem := c.taken(g, at, wants); problem != "" {
		return nil, gatewayv1.ListenerReasonHostnameConflict, problem
	}
	into, reason, problem := port.join(wants)
	if into != nil && into.by == nil {
		into.by, into.byListener = g, l
	}
	g.names[name] = problem == ""
	return into, reason, problem
}

// otherProtocol returns a message if the port already serves an incompatible protocol, and otherwise "".
func (p *port) otherProtocol(wants table.Listener) string {
	for _, other := range append(sortedListeners(p.listeners), &p.ingress) {
		if other.Protocol != "" && other.Protocol.Family() != wants.Protocol.Family() {
			return fmt.Sprintf("the port serves %s for %s", other.Protocol, cmp.Or(other.Name, "Ingresses"))
		}
	}
	return ""
}

// join adds a Gateway's listener to a port. Listeners of several Gateways with the same hostname are merged, since they share the
// nodes' addresses.
func (p *port) join(wants table.Listener) (*listener, gatewayv1.ListenerConditionReason, string) {
	into := p.listeners[wants.Hostname]
	if into == nil {
		into = &listener{Listener: wants}
		p.listeners[wants.Hostname] = into
		return into, "", ""
	}
	samePass := into.TLS == nil || into.TLS.Passthrough == wants.TLS.Passthrough && into.TLS.ClientCA == wants.TLS.ClientCA &&
		into.TLS.ClientOptional == wants.TLS.ClientOptional
	if into.Protocol != wants.Protocol || !samePass {
		return nil, gatewayv1.ListenerReasonHostnameConflict, fmt.Sprintf("%s has the same hostname and port with other settings", into.Name)
	}
	if into.TLS != nil {
		into.TLS.Certificates = append(into.TLS.Certificates, wants.TLS.Certificates...)
	}
	return into, "", ""
}

func sortedListeners(all map[string]*listener) []*listener {
	var list []*listener
	for _, l := range all {
		list = append(list, l)
	}
	slices.SortFunc(list, func(a, b *listener) int { return cmp.Compare(a.Name, b.Name) })
	return list
}

// routeKinds determines the route kinds that a listener accepts.
func (l *gatewayListener) routeKinds(g *gateway) {
	l.status.SupportedKinds = []gatewayv1.RouteGroupKind{}
	wanted := kinds[l.Protocol]
	if l.AllowedRoutes != nil && len(l.AllowedRoutes.Kinds) > 0 {
		wanted = nil
		for _, kind := range l.AllowedRoutes.Kinds {
			if ptr.Deref(kind.Group, gatewayv1.GroupName) == gatewayv1.GroupName && slices.Contains(kinds[l.Protocol], kind.Kind) {
				wanted = append(wanted, kind.Kind)
			} else {
				l.set(g, gatewayv1.ListenerConditionResolvedRefs, gatewayv1.ListenerReasonInvalidRouteKinds,
					fmt.Sprintf("%s is not supported with the protocol %s", kind.Kind, l.Protocol))
			}
		}
	}
	l.kinds = wanted
	for _, kind := range wanted {
		l.status.SupportedKinds = append(l.status.SupportedKinds,
			gatewayv1.RouteGroupKind{Group: new(gatewayv1.Group(gatewayv1.GroupName)), Kind: kind})
	}
}

// programmed sets the listener's Programmed condition, and returns its final status.
func (l *gatewayListener) programmed(g *gateway) gatewayv1.ListenerStatus {
	reason, message := gatewayv1.ListenerReasonProgrammed, ""
	if l.problem {
		reason, message = gatewayv1.ListenerReasonInvalid, "see the other conditions"
		if g.kind == kindListenerSet { // a ListenerSet's listener repeats the conflict as the reason
			reason = cmp.Or(l.conflict, reason)
		}
	}
	l.set(g, gatewayv1.ListenerConditionProgrammed, reason, message)
	return l.status
}

// finish derives a Gateway's status from its listeners.
func (g *gateway) finish() gatewayv1.GatewayStatus {
	var status gatewayv1.GatewayStatus
	bad := 0
	for _, l := range g.listeners {
		if l.into == nil {
			bad++
		}
		status.Listeners = append(status.Listeners, l.programmed(g))
	}
	if g.sets > 0 {
		status.AttachedListenerSets = &g.sets
	}
	accepted := condition(g, string(gatewayv1.GatewayConditionAccepted), string(gatewayv1.GatewayReasonAccepted), "")
	programmed := condition(g, string(gatewayv1.GatewayConditionProgrammed), string(gatewayv1.GatewayReasonProgrammed), "")
	if bad > 0 {
		accepted.Reason, accepted.Message = string(gatewayv1.GatewayReasonListenersNotValid), fmt.Sprintf("%d of %d listeners are not served", bad,
			len(g.listeners))
	}
	if bad == len(g.listeners) {
		accepted.Status = metav1.ConditionFalse
		programmed = failure(g, programmed.Type, string(gatewayv1.GatewayReasonInvalid), "no listener is served")
	}
	status.Conditions = []metav1.Condition{accepted, programmed}
	if admitsUnverified(g.of) {
		status.Conditions = append(status.Conditions, condition(g, string(gatewayv1.GatewayConditionInsecureFrontendValidationMode),
			string(gatewayv1.GatewayReasonConfigurationChanged), "clients are accepted without a valid certificate"))
	}
	if tls := g.of.Spec.TLS; tls != nil && tls.Backend != nil && tls.Backend.ClientCertificateRef != nil {
		status.Conditions = append(status.Conditions, failure(g, string(gatewayv1.GatewayConditionResolvedRefs),
			string(gatewayv1.GatewayReasonInvalidClientCertificateRef), "client certificates for backends are not supported"))
	}
	return status
}

// admits reports whether routes of a namespace may attach to a listener.
func (c *compiler) admits(g *gateway, l *gatewayListener, namespace string) bool {
	from, selector := gatewayv1.NamespacesFromSame, (*metav1.LabelSelector)(nil)
	if l.AllowedRoutes != nil && l.AllowedRoutes.Namespaces != nil {
		from, selector = ptr.Deref(l.AllowedRoutes.Namespaces.From, from), l.AllowedRoutes.Namespaces.Selector
	}
	return c.among(from, selector, g.GetNamespace(), namespace)
}

// among reports whether from and selector, set on an object in the namespace own, admit a namespace.
func (c *compiler) among(from gatewayv1.FromNamespaces, selector *metav1.LabelSelector, own, namespace string) bool {
	switch from {
	case gatewayv1.NamespacesFromAll:
		return true
	case gatewayv1.NamespacesFromSelector:
		chosen, err := metav1.LabelSelectorAsSelector(selector)
		return err == nil && chosen.Matches(labels.Set(c.Namespaces[namespace]))
	case gatewayv1.NamespacesFromSame:
		return namespace == own
	}
	return false
}

// granted reports whether a reference is allowed: it stays within its namespace, or a ReferenceGrant permits it.
func (c *compiler) granted(fromKind gatewayv1.Kind, fromNamespace string, group gatewayv1.Group, kind gatewayv1.Kind, to types.NamespacedName) bool {
	return to.Namespace == fromNamespace || slices.ContainsFunc(c.Grants, func(g *gatewayv1.ReferenceGrant) bool {
		return g.Namespace == to.Namespace && slices.ContainsFunc(g.Spec.From, func(f gatewayv1.ReferenceGrantFrom) bool {
			return f.Group == gatewayv1.GroupName && f.Kind == fromKind && string(f.Namespace) == fromNamespace
		}) && slices.ContainsFunc(g.Spec.To, func(t gatewayv1.ReferenceGrantTo) bool {
			return t.Group == group && t.Kind == kind && (t.Name == nil || string(*t.Name) == to.Name)
		})
	})
}

// condition returns a condition with status True.
func condition(about metav1.Object, kind, reason, message string) metav1.Condition {
	return metav1.Condition{Type: kind, Status: metav1.ConditionTrue, Reason: reason, Message: message, ObservedGeneration: about.GetGeneration()}
}

// failure returns a condition with status False.
func failure(about metav1.Object, kind, reason, message string) metav1.Condition {
	c := condition(about, kind, reason, message)
	c.Status = metav1.ConditionFalse
	return c
}
