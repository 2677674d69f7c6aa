package compose

import (
	"slices"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"shoal/internal/warning"
)

// networks are the Compose networks that a service is on.
func (s *service) networks() []string {
	if s.NetworkMode == "bridge" || s.NetworkMode == "default" {
		return []string{"default"}
	}
	return sortedKeys(s.Networks)
}

// addPolicies isolates networks from each other. A project with one ordinary network needs no policy.
func (c *converter) addPolicies() {
	used := map[string]bool{}
	isolate := false
	for _, s := range c.services {
		for _, name := range s.networks() {
			used[name] = true
			isolate = isolate || c.Project.Networks[name].Internal || len(used) > 1
		}
	}
	c.partners = map[string][]string{}
	for _, name := range sortedKeys(used) {
		c.partners[name] = c.readPartners(name)
		switch network := c.Project.Networks[name]; {
		case bool(network.External):
		case network.Driver == "macvlan" || network.Driver == "ipvlan":
			c.refuse("networks."+name+".driver", "publish ports, or use `network_mode: host`", "pods get no address on the LAN (%s)", network.Driver)
		case !slices.Contains([]string{"", "bridge", "overlay"}, network.Driver):
			c.warn(warning.Ignored, "networks."+name+".driver", "ignored: all pods are on the cluster's pod network")
		}
	}
	c.joinNetworks(sortedKeys(used), isolate)
	for _, s := range c.services {
		if s.NetworkMode == "none" || isolate && !s.pod.Spec.HostNetwork {
			c.add(s.key("networks"), networkingv1.SchemeGroupVersion, c.policy(s))
		}
	}
}

// policy selects peers by service, not by a label for each network, so that a change of networks restarts no pod.
func (c *converter) policy(s *service) *networkingv1.NetworkPolicy {
	var neighbours []string
	for _, other := range c.services {
		if slices.ContainsFunc(other.networks(), func(name string) bool { return slices.Contains(s.networks(), name) }) {
			neighbours = append(neighbours, other.name)
		}
	}
	internal, external := true, false
	var partners []string
	for _, name := range s.networks() {
		internal = internal && c.Project.Networks[name].Internal
		external = external || bool(c.Project.Networks[name].External) && len(c.partners[name]) == 0
		partners = append(partners, c.partners[name]...)
	}
	spec := networkingv1.NetworkPolicySpec{
		PodSelector: metav1.LabelSelector{MatchLabels: c.selector(s)}, PolicyTypes: []networkingv1.PolicyType{networkingv1.PolicyTypeIngress},
	}
	if internal {
		spec.PolicyTypes = append(spec.PolicyTypes, networkingv1.PolicyTypeEgress)
	}
	if len(neighbours) > 0 {
		peers := []networkingv1.NetworkPolicyPeer{{PodSelector: &metav1.LabelSelector{
			MatchLabels:      map[string]string{ProjectLabel: c.release},
			MatchExpressions: []metav1.LabelSelectorRequirement{{Key: ServiceLabel, Operator: metav1.LabelSelectorOpIn, Values: neighbours}},
		}}}
		if external {
			other := metav1.LabelSelectorRequirement{Key: ProjectLabel, Operator: metav1.LabelSelectorOpNotIn, Values: []string{c.release}}
			peers = append(peers, networkingv1.NetworkPolicyPeer{
				NamespaceSelector: &metav1.LabelSelector{},
				PodSelector:       &metav1.LabelSelector{MatchExpressions: []metav1.LabelSelectorRequirement{other}},
			})
		} else if len(partners) > 0 {
			listed := metav1.LabelSelectorRequirement{Key: corev1.LabelMetadataName, Operator: metav1.LabelSelectorOpIn, Values: partners}
			peers = append(peers, networkingv1.NetworkPolicyPeer{
				NamespaceSelector: &metav1.LabelSelector{MatchExpressions: []metav1.LabelSelectorRequirement{listed}},
			})
		}
		spec.Ingress = []networkingv1.NetworkPolicyIngressRule{{From: peers}}
		if internal {
			spec.Egress = []networkingv1.NetworkPolicyEgressRule{{To: peers}}
		}
	}
	var open []networkingv1.NetworkPolicyPort
	for _, port := range s.open {
		open = append(open, networkingv1.NetworkPolicyPort{Protocol: &port.Protocol, Port: new(intstr.FromInt32(port.ContainerPort))})
	}
	if len(open) > 0 {
		spec.Ingress = append(spec.Ingress, networkingv1.NetworkPolicyIngressRule{Ports: open})
	}
	return &networkingv1.NetworkPolicy{ObjectMeta: c.meta(s, s.name), Spec: spec}
}
