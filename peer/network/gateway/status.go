package gateway

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"net/netip"
	"slices"
	"time"

	apiequality "k8s.io/apimachinery/pkg/api/equality"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/utils/ptr"
	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"
	"sigs.k8s.io/gateway-api/pkg/features"

	"shoal/internal/order"
	"shoal/peer/network/gateway/compile"
	"shoal/peer/state/feed"
)

// statusWriter writes the status of one object of the Gateway API if it differs.
type statusWriter func(object feed.Object, resource string, before, after any) error

// writeGateways brings the status of all objects of the Gateway API up to date.
func (w *Writer) writeGateways(outcomes Outcomes, now time.Time, write statusWriter) (failed bool) {
	result, cluster := outcomes.Result, outcomes.Cluster.Gateways
	try := func(object feed.Object, resource string, before, after any) {
		failed = write(object, resource, before, after) != nil || failed
	}
	for _, o := range cluster.Classes {
		if conditions, ours := result.GatewayClasses[o.Name]; ours {
			after := gatewayv1.GatewayClassStatus{Conditions: merge(o.Status.Conditions, conditions, now), SupportedFeatures: supported}
			try(o, "gatewayclasses", o.Status, after)
		}
	}
	for _, o := range cluster.Gateways {
		if status, ours := result.Gateways[nameOf(o)]; ours {
			try(o, "gateways", o.Status, w.gatewayStatus(o, status, outcomes.Cluster, now))
		}
	}
	for _, o := range cluster.ListenerSets {
		if status, ours := result.ListenerSets[nameOf(o)]; ours {
			try(o, "listenersets", o.Status, listenerSetStatus(o, status, now))
		}
	}
	eachRoute(cluster, func(o feed.Object, kind, resource string, before gatewayv1.RouteStatus) {
		after := gatewayv1.RouteStatus{Parents: parents(before.Parents, result.Routes[compile.RouteKey{Kind: kind, NamespacedName: nameOf(o)}], now)}
		if len(before.Parents)+len(after.Parents) > 0 {
			try(o, resource, before, after)
		}
	})
	for _, o := range cluster.Policies {
		after := gatewayv1.PolicyStatus{Ancestors: ancestors(o.Status.Ancestors, result.Policies[nameOf(o)], now)}
		if len(o.Status.Ancestors)+len(after.Ancestors) > 0 {
			try(o, "backendtlspolicies", o.Status, after)
		}
	}
	return failed
}

// eachRoute visits the routes of all kinds.
func eachRoute(cluster compile.Gateways, visit func(o feed.Object, kind, resource string, status gatewayv1.RouteStatus)) {
	for _, o := range cluster.HTTPRoutes {
		visit(o, "HTTPRoute", "httproutes", o.Status.RouteStatus)
	}
	for _, o := range cluster.GRPCRoutes {
		visit(o, "GRPCRoute", "grpcroutes", o.Status.RouteStatus)
	}
	for _, o := range cluster.TLSRoutes {
		visit(o, "TLSRoute", "tlsroutes", o.Status.RouteStatus)
	}
	for _, o := range cluster.TCPRoutes {
		visit(o, "TCPRoute", "tcproutes", o.Status.RouteStatus)
	}
	for _, o := range cluster.UDPRoutes {
		visit(o, "UDPRoute", "udproutes", o.Status.RouteStatus)
	}
}

func nameOf(o metav1.Object) types.NamespacedName {
	return types.NamespacedName{Namespace: o.GetNamespace(), Name: o.GetName()}
}

// reachable returns the addresses at which clients reach a Gateway: its addresses from the IP pool, or without a pool those of the
// nodes that serve its ports. If there are none, problem says why.
func (w *Writer) reachable(o *gatewayv1.Gateway, cluster compile.Cluster) (addresses []string, problem string) {
	if cluster.Pooled {
		if own := cluster.Addresses[nameOf(o)]; len(own) > 0 {
			return own, ""
		}
		refused, _ := w.Refused.Get()
		return nil, cmp.Or(refused[ownerOf(nameOf(o))], "it has no address from the IP pool yet")
	}
	var ports []int
	for _, l := range o.Spec.Listeners {
		ports = append(ports, int(l.Port))
	}
	if addresses = w.addresses(ports); len(addresses) == 0 {
		problem = "no node serves its ports yet"
	}
	return addresses, problem
}

// gatewayStatus adds the addresses and the transition times to a compiled status.
func (w *Writer) gatewayStatus(o *gatewayv1.Gateway, status gatewayv1.GatewayStatus, cluster compile.Cluster, now time.Time) gatewayv1.GatewayStatus {
	have, problem := w.reachable(o, cluster)
	reason := gatewayv1.GatewayReasonAddressNotAssigned
	var asked []string
	conditions := slices.Clone(status.Conditions)
	for _, address := range o.Spec.Addresses {
		switch {
		case ptr.Deref(address.Type, gatewayv1.IPAddressType) != gatewayv1.IPAddressType:
			meta.SetStatusCondition(&conditions, metav1.Condition{
				Type: string(gatewayv1.GatewayConditionAccepted), Status: metav1.ConditionFalse, Reason: string(gatewayv1.GatewayReasonUnsupportedAddress),
				Message: "only IP addresses are supported, not " + string(*address.Type), ObservedGeneration: o.Generation,
			})
			problem = "its address type is not supported"
		case address.Value == "":
		case slices.Contains(have, canonical(address.Value)):
			asked = append(asked, canonical(address.Value))
		default:
			reason = gatewayv1.GatewayReasonAddressNotUsable
			if !cluster.Pooled {
				problem = fmt.Sprintf("%s is not the address of a node that serves its ports", address.Value)
			} else if problem == "" {
				problem = fmt.Sprintf("it can have one address per IP family, and %s is a second one", address.Value)
			}
		}
	}
	if len(asked) > 0 {
		have = asked
	}
	status.Addresses = nil
	for _, address := range have {
		status.Addresses = append(status.Addresses, gatewayv1.GatewayStatusAddress{Type: new(gatewayv1.IPAddressType), Value: address})
	}
	if programmed := meta.FindStatusCondition(conditions, string(gatewayv1.GatewayConditionProgrammed)); problem != "" && programmed.Status == metav1.ConditionTrue {
		programmed.Status = metav1.ConditionFalse
		programmed.Reason = string(reason)
		programmed.Message = problem
	}
	status.Conditions = merge(o.Status.Conditions, conditions, now)
	status.Listeners = mergeListeners(o.Status.Listeners, status.Listeners, now)
	return status
}

// listenerSetStatus adds the transition times to a compiled status.
func listenerSetStatus(o *gatewayv1.ListenerSet, status gatewayv1.ListenerSetStatus, now time.Time) gatewayv1.ListenerSetStatus {
	status.Conditions = merge(o.Status.Conditions, status.Conditions, now)
	status.Listeners = mergeListeners(o.Status.Listeners, status.Listeners, now)
	return status
}

// mergeListeners applies merge to the conditions of each listener. The listener statuses of ListenerSets and Gateways have the same
// fields.
func mergeListeners[L gatewayv1.ListenerStatus | gatewayv1.ListenerEntryStatus](before, after []L, now time.Time) []L {
	merged := make([]L, len(after))
	for i := range after {
		l := gatewayv1.ListenerStatus(after[i])
		var had []metav1.Condition
		for _, old := range before {
			if old := gatewayv1.ListenerStatus(old); old.Name == l.Name {
				had = old.Conditions
			}
		}
		l.Conditions = merge(had, l.Conditions, now)
		merged[i] = L(l)
	}
	return merged
}

// canonical returns the canonical form of an IP address, and any other text unchanged.
func canonical(text string) string {
	if address, err := netip.ParseAddr(text); err == nil {
		return address.String()
	}
	return text
}

// ownConditions are the types of the conditions that this controller sets and removes. The kinds share the names.
var ownConditions = []string{
	string(gatewayv1.GatewayConditionAccepted), string(gatewayv1.GatewayConditionProgrammed), string(gatewayv1.GatewayConditionResolvedRefs),
	string(gatewayv1.GatewayConditionInsecureFrontendValidationMode), string(gatewayv1.ListenerConditionConflicted),
	string(gatewayv1.RouteConditionPartiallyInvalid),
}

// merge returns after with LastTransitionTime set: to now if the condition's status has changed, and otherwise to its previous
// value. The conditions of other controllers follow, unchanged.
func merge(before, after []metav1.Condition, now time.Time) []metav1.Condition {
	merged := slices.Clone(after)
	for i := range merged {
		c := &merged[i]
		c.LastTransitionTime = metav1.NewTime(now.Truncate(time.Second))
		if old := meta.FindStatusCondition(before, c.Type); old != nil && old.Status == c.Status {
			c.LastTransitionTime = old.LastTransitionTime
		}
	}
	for _, old := range before {
		if !slices.Contains(ownConditions, old.Type) && meta.FindStatusCondition(after, old.Type) == nil {
			merged = append(merged, old)
		}
	}
	return merged
}

// parents replaces this controller's entries in a route's status and keeps those of other controllers.
func parents(before, ours []gatewayv1.RouteParentStatus, now time.Time) []gatewayv1.RouteParentStatus {
	after := slices.DeleteFunc(append([]gatewayv1.RouteParentStatus{}, before...), func(p gatewayv1.RouteParentStatus) bool {
		return p.ControllerName == compile.Controller
	})
	for _, p := range ours {
		var old []metav1.Condition
		for _, b := range before {
			if b.ControllerName == p.ControllerName && apiequality.Semantic.DeepEqual(b.ParentRef, p.ParentRef) {
				old = b.Conditions
			}
		}
		p.Conditions = merge(old, p.Conditions, now)
		after = append(after, p)
	}
	return after
}

// ancestors is parents for a policy's status, whose entries differ only in the name of one field.
func ancestors(before, ours []gatewayv1.PolicyAncestorStatus, now time.Time) []gatewayv1.PolicyAncestorStatus {
	asParents := func(all []gatewayv1.PolicyAncestorStatus) (list []gatewayv1.RouteParentStatus) {
		for _, a := range all {
			list = append(list, gatewayv1.RouteParentStatus{ParentRef: a.AncestorRef, ControllerName: a.ControllerName, Conditions: a.Conditions})
		}
		return list
	}
	after := []gatewayv1.PolicyAncestorStatus{}
	for _, p := range parents(asParents(before), asParents(ours), now) {
		after = append(after, gatewayv1.PolicyAncestorStatus{AncestorRef: p.ParentRef, ControllerName: p.ControllerName, Conditions: p.Conditions})
	}
	return after
}

// apiStatusWriter returns a statusWriter that updates the status through the dynamic client.
func (w *Writer) apiStatusWriter(ctx context.Context) statusWriter {
	return func(object feed.Object, resource string, before, after any) error {
		if apiequality.Semantic.DeepEqual(before, after) {
			return nil
		}
		whole, err := asMap(object)
		if err != nil {
			return err
		}
		if whole["status"], err = asMap(after); err != nil {
			return err
		}
		_, err = w.Dynamic.Resource(schema.GroupVersionResource{Group: gatewayv1.GroupName, Version: "v1", Resource: resource}).Namespace(object.GetNamespace()).
			UpdateStatus(ctx, &unstructured.Unstructured{Object: whole}, metav1.UpdateOptions{})
		w.report(ctx, resource+" "+object.GetNamespace()+"/"+object.GetName(), err)
		return err
	}
}

func asMap(object any) (map[string]any, error) {
	text, err := json.Marshal(object)
	if err != nil {
		return nil, err
	}
	var into map[string]any
	return into, json.Unmarshal(text, &into)
}

// supported are the GatewayClass's supportedFeatures, sorted by name.
var supported = func() []gatewayv1.SupportedFeature {
	var all []gatewayv1.SupportedFeature
	for _, name := range []features.FeatureName{
		features.SupportGateway, features.SupportListenerSet, features.SupportGatewayHTTPListenerIsolation, features.SupportGatewayPort8080, features.SupportGatewayAddressEmpty,
		features.SupportGatewayFrontendClientCertificateValidation, features.SupportGatewayFrontendClientCertificateValidationInsecureFallback,
		features.SupportReferenceGrant, features.SupportHTTPRoute, features.SupportHTTPRouteDestinationPortMatching,
		features.SupportHTTPRouteBackendRequestHeaderModification, features.SupportHTTPRouteQueryParamMatching, features.SupportHTTPRouteMethodMatching,
		features.SupportHTTPRouteResponseHeaderModification, features.SupportHTTPRoutePortRedirect, features.SupportHTTPRouteSchemeRedirect,
		features.SupportHTTPRoutePathRedirect, features.SupportHTTPRouteHostRewrite, features.SupportHTTPRoutePathRewrite,
		features.SupportHTTPRouteRequestMirror, features.SupportHTTPRouteRequestMultipleMirrors, features.SupportHTTPRouteRequestPercentageMirror,
		features.SupportHTTPRouteRequestTimeout, features.SupportHTTPRouteBackendTimeout, features.SupportHTTPRouteParentRefPort,
		features.SupportHTTPRouteBackendProtocolH2C, features.SupportHTTPRouteBackendProtocolWebSocket, features.SupportHTTPRouteNamedRouteRule,
		features.SupportHTTPRouteCORS, features.SupportHTTPRoute303RedirectStatusCode, features.SupportHTTPRoute307RedirectStatusCode,
		features.SupportHTTPRoute308RedirectStatusCode, features.SupportGRPCRoute, features.SupportGRPCRouteNamedRouteRule,
		features.SupportTLSRoute, features.SupportTLSRouteModeTerminate, features.SupportTLSRouteModeMixed, features.SupportTCPRoute, features.SupportUDPRoute,
		features.SupportHTTPRouteRetryCodes, features.SupportHTTPRouteRetryConnectionError,
		features.SupportBackendTLSPolicy, features.SupportBackendTLSPolicySANValidation,
	} {
		all = append(all, gatewayv1.SupportedFeature{Name: gatewayv1.FeatureName(name)})
	}
	order.By(all, func(a, b *gatewayv1.SupportedFeature) int { return cmp.Compare(a.Name, b.Name) })
	return all
}()
