package compile

import (
	"crypto/x509"
	"fmt"
	"slices"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/utils/ptr"
	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"

	"shoal/mesh/gateway/table"
)

// policy is a BackendTLSPolicy with its compiled settings and conditions.
type policy struct {
	*gatewayv1.BackendTLSPolicy
	tls                *table.UpstreamTLS // nil if the policy has no valid CA
	accepted, resolved metav1.Condition
	gateways           []types.NamespacedName // the Gateways that route to its targets
}

// target is the target of a policy: a Service's port by name, or all its ports if port is empty.
type target struct {
	service types.NamespacedName
	port    string
}

// policies compiles the BackendTLSPolicies. Of two policies for the same target, the older one applies.
func (c *compiler) policies() {
	for _, o := range sorted(c.Policies) {
		p := &policy{BackendTLSPolicy: o}
		p.accepted = condition(o, string(gatewayv1.PolicyConditionAccepted), string(gatewayv1.PolicyReasonAccepted), "")
		p.resolved = condition(o, string(gatewayv1.BackendTLSPolicyConditionResolvedRefs), string(gatewayv1.BackendTLSPolicyReasonResolvedRefs), "")
		p.tls = c.upstream(p)
		for _, ref := range o.Spec.TargetRefs {
			if ref.Group != "" || ref.Kind != "Service" {
				continue
			}
			at := target{types.NamespacedName{Namespace: o.Namespace, Name: string(ref.Name)}, string(ptr.Deref(ref.SectionName, ""))}
			if other := c.targets[at]; other != nil {
				p.accepted = failure(o, p.accepted.Type, string(gatewayv1.PolicyReasonConflicted), fmt.Sprintf("BackendTLSPolicy %s is older", other.Name))
				other.rivals = append(other.rivals, p)
				continue
			}
			c.targets[at] = &targeted{policy: p}
		}
		c.tlsPolicies = append(c.tlsPolicies, p)
	}
}

// targeted is the policy that applies to a target, with the newer policies that conflict with it.
type targeted struct {
	*policy
	rivals []*policy
}

// upstream builds a policy's TLS settings. It returns nil if none of the referenced CAs is valid.
func (c *compiler) upstream(p *policy) *table.UpstreamTLS {
	v := p.Spec.Validation
	into := &table.UpstreamTLS{Hostname: string(v.Hostname)}
	for _, name := range v.SubjectAltNames {
		if name.Type == gatewayv1.URISubjectAltNameType {
			into.Names = append(into.Names, string(name.URI))
		} else {
			into.Names = append(into.Names, string(name.Hostname))
		}
	}
	if len(v.CACertificateRefs) == 0 {
		return into // the host's trust store
	}
	for _, ref := range v.CACertificateRefs {
		caBundle, reason, err := c.caBundle(ref.Group, ref.Kind, types.NamespacedName{Namespace: p.Namespace, Name: string(ref.Name)})
		if err != nil {
			p.resolved = failure(p, p.resolved.Type, string(reason), err.Error())
			continue
		}
		into.CA += caBundle
	}
	if into.CA == "" {
		p.accepted = failure(p, p.accepted.Type, string(gatewayv1.BackendTLSPolicyReasonNoValidCACertificate), p.resolved.Message)
		return nil
	}
	return into
}

// caBundle reads CA certificates in PEM from a ConfigMap.
func (c *compiler) caBundle(group gatewayv1.Group, kind gatewayv1.Kind, name types.NamespacedName) (string, gatewayv1.PolicyConditionReason, error) {
	if group != "" || kind != "ConfigMap" {
		return "", gatewayv1.BackendTLSPolicyReasonInvalidKind, fmt.Errorf("a CA certificate must be a ConfigMap, not a %s", kind)
	}
	const reason, key = gatewayv1.BackendTLSPolicyReasonInvalidCACertificateRef, "ca.crt"
	config, err := c.ConfigMap(name)
	if err != nil {
		return "", reason, fmt.Errorf("the ConfigMap %s %w", name, err)
	}
	if !x509.NewCertPool().AppendCertsFromPEM([]byte(config.Data[key])) {
		return "", reason, fmt.Errorf("the ConfigMap %s has no certificate in %s", name, key)
	}
	return config.Data[key] + "\n", "", nil
}

// withTLSPolicy returns the variant of a backend that its port's BackendTLSPolicy requires, or the backend itself if there is no
// policy.
func (r *routeCompiler) withTLSPolicy(backend string, service types.NamespacedName, number int32) string {
	s, _ := r.Service(service)
	port := ""
	for _, p := range s.Service.Spec.Ports {
		if p.Port == number {
			port = p.Name
		}
	}
	of := r.targets[target{service, port}]
	if of == nil {
		of = r.targets[target{service, ""}]
	}
	if of == nil {
		return backend
	}
	for _, p := range append([]*policy{of.policy}, of.rivals...) {
		for _, g := range r.gateways {
			if !slices.Contains(p.gateways, g) {
				p.gateways = append(p.gateways, g)
			}
		}
	}
	if of.tls == nil {
		return r.statusBackend(500)
	}
	name := backend + "/tls"
	encrypted := r.table.Backends[backend]
	encrypted.Protocol, encrypted.TLS = table.BackendTLS, of.tls
	r.table.Backends[name] = encrypted
	return name
}

// ancestors computes the status of every BackendTLSPolicy.
func (c *compiler) ancestors() {
	for _, p := range c.tlsPolicies {
		var statuses []gatewayv1.PolicyAncestorStatus
		slices.SortFunc(p.gateways, func(a, b types.NamespacedName) int { return compareNames(a, b) })
		for _, g := range p.gateways {
			statuses = append(statuses, gatewayv1.PolicyAncestorStatus{
				AncestorRef: gatewayv1.ParentReference{
					Group: new(gatewayv1.Group(gatewayv1.GroupName)), Kind: new(gatewayv1.Kind("Gateway")),
					Namespace: new(gatewayv1.Namespace(g.Namespace)), Name: gatewayv1.ObjectName(g.Name),
				},
				ControllerName: Controller, Conditions: []metav1.Condition{p.accepted, p.resolved},
			})
		}
		c.result.Policies[keyOf(p)] = statuses
	}
}
