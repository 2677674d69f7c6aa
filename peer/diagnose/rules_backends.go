package diagnose

import (
	"cmp"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"

	"shoal/mesh/gateway/traffic"
	"shoal/peer/diagnose/answer"
	"shoal/peer/health/alerts"
	"shoal/peer/state/records"
	"shoal/placement"
)

// Backends is what the gateways of all nodes report about the endpoints behind them.
type Backends struct {
	Failures []BackendFailure
	// ServerErrors has an entry for each gateway and endpoint.
	ServerErrors []traffic.ServerErrors
	// Listeners are the TCP sockets of the pods that [Snapshot.Inspected] names, by UID, as far as their nodes have reported them.
	Listeners map[string][]netip.AddrPort
	// Unreported are the nodes whose gateway did not respond.
	Unreported []string
}

// BackendFailure is an endpoint that the gateway of one node cannot use.
type BackendFailure struct {
	traffic.Failure
	Node string
}

// service reads the name of the backend: NAMESPACE/NAME:PORT, and perhaps a suffix for the protocol.
func (f *BackendFailure) service() (Ref, int32) {
	name, rest, _ := strings.Cut(f.Backend, ":")
	namespace, name, _ := strings.Cut(name, "/")
	number, _, _ := strings.Cut(rest, "/")
	port, _ := strconv.ParseUint(number, 10, 16) // 0 is no port of a Service
	return Ref{Kind: kindService, Namespace: namespace, Name: name}, int32(port)
}

// failsRequests reports whether clients notice the failure. If an endpoint takes no connection, the gateway tries the others.
func (f *BackendFailure) failsRequests() bool { return f.All || f.Cause.Connects() }

// GatewayNodes are the reachable nodes with a gateway. It is empty if the cluster has no routes.
func (p *Snapshot) GatewayNodes() (names []string) {
	if len(all[*networkingv1.Ingress](p.content)) == 0 && len(p.gatewayRoutes()) == 0 {
		return nil
	}
	for _, name := range p.NodeNames() {
		if _, serves := p.nodes[name].Annotations[records.GatewayPortsAnnotation]; serves && !p.unreachable(name) {
			names = append(names, name)
		}
	}
	return names
}

// PodBehind finds the active pod that a failing endpoint belongs to; nil if there is none.
func (p *Snapshot) PodBehind(f *BackendFailure) *corev1.Pod {
	ref, _ := f.service()
	s := lookup[*corev1.Service](p.content, ref)
	if s == nil {
		return nil
	}
	host, _, _ := net.SplitHostPort(f.Endpoint)
	for _, pod := range p.podsIn[s.Namespace] {
		if slices.Contains(pod.Status.PodIPs, corev1.PodIP{IP: host}) && placement.Active(pod) && selects(s.Spec.Selector, pod.Labels) {
			return pod
		}
	}
	return nil
}

// failingEndpoint is a failure with its pod, if the Service has pods, and the problem of the Service that follows from it.
type failingEndpoint struct {
	*BackendFailure
	port    int32 // of the Service
	pod     *corev1.Pod
	finding *finding
}

// failingEndpoints has the failures of a Service, the worst first.
func (e *evaluation) failingEndpoints(s *corev1.Service) []failingEndpoint {
	if e.failing == nil {
		e.failing = map[Ref][]failingEndpoint{}
		for i := range e.Backends.Failures {
			e.addFailure(&e.Backends.Failures[i])
		}
		for _, list := range e.failing {
			slices.SortStableFunc(list, func(a, b failingEndpoint) int { return b.weight() - a.weight() })
			e.addSpread(list)
		}
	}
	return e.failing[refOf(kindService, s)]
}

func (f failingEndpoint) weight() (weight int) {
	if !f.finding.Transient {
		weight += 2
	}
	if f.failsRequests() {
		weight++
	}
	return weight
}

func (e *evaluation) addFailure(failure *BackendFailure) {
	ref, port := failure.service()
	s := lookup[*corev1.Service](e.content, ref)
	pod := e.PodBehind(failure)
	switch {
	case s == nil || !e.may(Pods, ref.Namespace):
		return
	case pod == nil && len(s.Spec.Selector) > 0 && s.Spec.Type != corev1.ServiceTypeExternalName: // the pod is terminating, or gone
		return
	case pod == nil && !e.may(endpointSlices, ref.Namespace):
		return
	}
	f := e.describeFailure(ref, failure, pod)
	if pod != nil && e.diagnose(pod).sign != Well {
		cause := e.workload(e.of[pod.UID])
		if cause == nil || !failure.All {
			return
		}
		f.explained("", "").because(cause)
	} else if pod != nil && failure.Cause != traffic.Refused && failure.Cause != traffic.TLS { // either end's host may be at fault
		if cause := e.unhealthyNode(failure.Node, pod.Spec.NodeName); cause != nil {
			f.because(cause)
		}
	}
	e.failing[ref] = append(e.failing[ref], failingEndpoint{failure, port, pod, f})
}

// addSpread says which gateways see each failure, and whether clients notice.
func (e *evaluation) addSpread(list []failingEndpoint) {
	const maxNamed = 5
	nodes := map[string][]string{}
	for _, f := range list {
		if named := nodes[f.Endpoint]; len(named) < maxNamed && !slices.Contains(named, f.Node) {
			nodes[f.Endpoint] = append(named, f.Node)
		}
	}
	for _, f := range list {
		var seen, others, spared string
		if named := nodes[f.Endpoint]; e.may(Nodes, "") {
			seen = "Seen by the " + verb(len(named), "gateway", "gateways") + " on " + join(slices.Sorted(slices.Values(named))) + "."
		}
		if len(nodes) > 1 {
			others = "Other endpoints of the Service fail too."
		}
		if !f.failsRequests() {
			spared = "The gateway sends requests to the remaining endpoints."
		}
		f.finding.Detail = sentences(f.finding.Detail, seen, others, spared)
	}
}

// backendFaults have the reason and the predicate for each cause.
var backendFaults = map[traffic.Cause]struct{ reason, predicate string }{
	traffic.Refused:     {"BackendRefused", "refuses connections on port %s"},
	traffic.Timeout:     {"BackendTimeout", "times out on connections to port %s"},
	traffic.Unreachable: {"BackendUnreachable", "cannot be reached on port %s"},
	traffic.TLS:         {"BackendTLSFailed", "fails the TLS handshake on port %s"},
	traffic.NoResponse:  {"BackendNoResponse", "gives no valid response on port %s"},
}

func (e *evaluation) describeFailure(service Ref, failure *BackendFailure, pod *corev1.Pod) *finding {
	host, port, _ := net.SplitHostPort(failure.Endpoint)
	if pod != nil {
		host = "pod " + pod.Name
	}
	fault := cmp.Or(backendFaults[failure.Cause], backendFaults[traffic.Unreachable]) // a newer gateway may know other causes
	f := newFinding(alerts.ServiceUnavailable, service, fault.reason, "leads to "+host+", which "+fmt.Sprintf(fault.predicate, port))
	f.Since = failure.Since
	f.Transient = failure.Lasted < settle
	f.Detail = capitalized(sentence(failure.Message))
	certain := failure.Cause == traffic.TLS
	switch {
	case failure.Cause == traffic.TLS:
		f.Step = "Make the route and the backend agree on TLS: check appProtocol, the backend-protocol annotation and the BackendTLSPolicy."
	case pod == nil:
		f.Step = "Start that server, check the firewall in front of it, or correct its address and port."
	case failure.Cause == traffic.Refused:
		certain = e.explainRefusal(f, failure, pod)
	case failure.Cause == traffic.NoResponse:
		f.Step = "Check that the port serves the route's protocol, such as plain HTTP, and read the log: " + podLogs(pod)
	default:
		f.Step = "If only other nodes than " + pod.Spec.NodeName + " fail, open the tunnel's UDP port between the nodes. " +
			"Otherwise the process may be overloaded; read the log: " + podLogs(pod)
	}
	if pod != nil && !certain && e.mayStillStart(pod, failure) {
		f.Transient = true
	}
	return f
}

func podLogs(pod *corev1.Pod) string { return "peer logs -n " + pod.Namespace + " " + pod.Name }

// lastStart is when a container of a pod was last started.
func lastStart(pod *corev1.Pod) time.Time {
	started := pod.CreationTimestamp.Time
	for _, s := range pod.Status.ContainerStatuses {
		if running := s.State.Running; running != nil && running.StartedAt.After(started) {
			started = running.StartedAt.Time
		}
	}
	return started
}

// mayStillStart reports whether a pod is within its grace period. Without a readiness probe, a pod is ready before its process listens.
func (e *evaluation) mayStillStart(pod *corev1.Pod, failure *BackendFailure) bool {
	started := lastStart(pod)
	if failure.failsRequests() {
		return e.At.Sub(started) < startupGrace
	}
	return e.At.Sub(started) < rolloutGrace
}

// explainRefusal compares the pod's sockets with the endpoint. It reports whether they show a mistake that waiting does not cure.
func (e *evaluation) explainRefusal(f *finding, failure *BackendFailure, pod *corev1.Pod) (certain bool) {
	endpoint, _ := netip.ParseAddrPort(failure.Endpoint) // it has the pod's IP address
	listeners, known := e.Backends.Listeners[string(pod.UID)]
	onPort := slices.DeleteFunc(slices.Clone(listeners), func(l netip.AddrPort) bool { return l.Port() != endpoint.Port() })
	wildcard := netip.AddrPortFrom(netip.IPv4Unspecified(), endpoint.Port())
	if endpoint.Addr().Is6() {
		wildcard = netip.AddrPortFrom(netip.IPv6Unspecified(), endpoint.Port())
	}
	workload := e.of[pod.UID].Ref
	if fault := checkPort(listeners, endpoint.Port()); known && fault != nil && !pod.Spec.HostNetwork && composeNameOf(pod.Labels) != "" {
		f.explained(sentence(composeNameOf(pod.Labels)+" "+fault.predicate()), e.composePortStep(pod, fault)).fixedIn(workload)
		return fault.reason == answer.ReasonLoopbackOnly
	}
	switch {
	case len(onPort) > 0 && !slices.ContainsFunc(onPort, func(l netip.AddrPort) bool { return !l.Addr().IsLoopback() }):
		f.explained("The process listens only on loopback ("+addressesText(onPort)+"), which nothing outside the pod can reach.",
			"Make the process listen on "+wildcard.String()+".").fixedIn(workload)
		return true
	case slices.Contains(onPort, wildcard) || slices.Contains(onPort, endpoint):
		f.explained("The process has begun to listen there.", "If it keeps closing its port, read the log: "+podLogs(pod)).fixedIn(workload)
	case len(onPort) > 0:
		f.explained("The process listens on "+addressesText(onPort)+", but the gateway connects to "+failure.Endpoint+".",
			"Make the process listen on "+wildcard.String()+".").fixedIn(workload)
	case !known || pod.Spec.HostNetwork: // the other sockets on the host's network are not the pod's
		f.Step = "Check that the process listens on " + wildcard.String() + ", and read the log: " + podLogs(pod)
	case len(listeners) > 0:
		f.explained(fmt.Sprintf("The process listens on %s, not on port %d.", addressesText(listeners), endpoint.Port()),
			"Set targetPort of the Service to that port, or make the process listen on "+wildcard.String()+".")
	default:
		f.explained("No process in the pod listens on a TCP port.",
			"If it starts slowly, give it a readiness probe. Otherwise read the log: "+podLogs(pod)).fixedIn(workload)
	}
	return false
}

func addressesText(addresses []netip.AddrPort) string {
	const maxNamed = 5
	var texts []string
	for _, address := range addresses[:min(len(addresses), maxNamed)] {
		texts = append(texts, address.String())
	}
	if len(addresses) > maxNamed {
		texts = append(texts, "others")
	}
	return join(texts)
}

// worstFailure is the worst failure of a Service that matches. Its finding is nil if there is none.
func (e *evaluation) worstFailure(s *corev1.Service, matches func(failingEndpoint) bool) failingEndpoint {
	list := e.failingEndpoints(s)
	if i := slices.IndexFunc(list, matches); i >= 0 {
		return list[i]
	}
	return failingEndpoint{}
}

// portFailure is the problem that gateways have with one port of a Service.
func (e *evaluation) portFailure(s *corev1.Service, port corev1.ServicePort) *finding {
	return e.worstFailure(s, func(f failingEndpoint) bool { return f.port == port.Port }).finding
}

// routeFailure is the worst failure behind a path. Two routes may use one port with different protocols, of which only one fails.
func (e *evaluation) routeFailure(r route, s *corev1.Service) failingEndpoint {
	port, _ := findPort(s, r.port)
	return e.worstFailure(s, func(f failingEndpoint) bool {
		return f.port == cmp.Or(port.Port, r.port.Number) && (!f.Cause.Connects() || slices.Contains(f.Routes, routeName(r.owner())))
	})
}

// routeName is the name of an Ingress or route in the gateway's reports.
func routeName(ref Ref) string { return strings.ToLower(ref.Kind) + "/" + ref.String() }

// workloadFailure is the problem that gateways have with the pods of a workload, or only with one of them.
func (e *evaluation) workloadFailure(w *workload, only *corev1.Pod) *finding {
	for i := range e.Backends.Failures {
		ref, _ := e.Backends.Failures[i].service()
		s := lookup[*corev1.Service](e.content, ref)
		if s == nil || ref.Namespace != w.Namespace {
			continue
		}
		failing := e.worstFailure(s, func(f failingEndpoint) bool {
			return f.pod != nil && e.of[f.pod.UID] == w && (only == nil || only == f.pod)
		})
		if failing.finding != nil {
			return failing.finding
		}
	}
	return nil
}

// gatewaysText says what the gateways know about a route without a problem.
func (e *evaluation) gatewaysText() string {
	switch nodes := e.Backends.Unreported; {
	case e.Historical:
		return "The history does not have the gateways' failures."
	case len(nodes) > 0 && e.may(Nodes, ""):
		return "Failed connections may be missing: the gateway on " + join(nodes) + " did not report."
	case len(nodes) > 0:
		return "Failed connections may be missing: not every gateway has reported."
	}
	return "No gateway reports a failed connection."
}
