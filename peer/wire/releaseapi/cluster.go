package releaseapi

import (
	"net/netip"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
)

// ClusterParameter asks for the [Cluster] instead of the release, if a GET sets it to "true". The release need not exist. Each HostParameter names
// a hostname whose routes are wanted.
const (
	ClusterParameter = "cluster"
	HostParameter    = "host"
)

// Cluster is what the manifests of a Compose project depend on outside its namespace, for users who may deploy there but read nothing else.
// Objects have only the fields that a conversion reads. Those of other namespaces have neither a name nor a namespace.
type Cluster struct {
	// For 0.7: its client ignores a response unless Known is true.
	Known          bool          `json:"known"`
	Nodes          []corev1.Node `json:"nodes"`
	RuntimeClasses []string      `json:"runtimeClasses"`
	// Balancers are the Services of type LoadBalancer.
	Balancers []corev1.Service `json:"balancers"`
	// Ingresses are those with a rule for a wanted hostname, and one more that has an address.
	Ingresses []networkingv1.Ingress `json:"ingresses"`
	// APIPorts are the ports on which peers listen.
	APIPorts    []int32 `json:"apiPorts"`
	AddressPool bool    `json:"addressPool"`
	// NoGuests says why the namespace's pods may not run on guests; "" if they may.
	NoGuests string `json:"noGuests"`
	Sites    *Sites `json:"sites,omitempty"`
}

// Sites describes how the cluster serves URLs.
type Sites struct {
	// Domain is the setting url-domain. ACME is set if acme-email is.
	Domain string `json:"domain,omitempty"`
	ACME   bool   `json:"acme,omitempty"`
	// DefaultNames are the DNS names of the default certificate. DefaultUnknown is set if its Secret cannot be read at present.
	DefaultNames   []string  `json:"defaultNames,omitempty"`
	DefaultUnknown bool      `json:"defaultUnknown,omitempty"`
	Gateways       []Gateway `json:"gateways,omitempty"`
	// TrustsProxies says whether trusted-proxies or proxy-protocol is set.
	// For 0.7: its peers leave it nil.
	TrustsProxies *bool `json:"trustsProxies,omitempty"`
}

// DefaultCovers reports whether the default certificate is valid for a hostname.
func (s *Sites) DefaultCovers(host string) bool {
	_, domain, _ := strings.Cut(host, ".")
	return slices.Contains(s.DefaultNames, host) || slices.Contains(s.DefaultNames, "*."+domain)
}

// Gateway is a node whose addresses are meant for visitors.
type Gateway struct {
	Node      string       `json:"node"`
	Addresses []netip.Addr `json:"addresses,omitempty"`
	// Unavailable is set while the node should get no new visitors.
	Unavailable bool `json:"unavailable,omitempty"`
	// LostPorts are those of 80 and 443 that a process of the host or a pod's host port has.
	LostPorts []int32 `json:"lostPorts,omitempty"`
}

// AwaitsGateway reports whether an Ingress of the built-in class has no address, as when host ports have displaced every gateway.
func AwaitsGateway(ingress *networkingv1.Ingress) bool {
	class := ingress.Spec.IngressClassName
	return class != nil && *class == "shoal" && len(ingress.Status.LoadBalancer.Ingress) == 0
}

// RedirectAnnotation is on an Ingress that only redirects.
const RedirectAnnotation = "nginx.ingress.kubernetes.io/permanent-redirect"

// SharedWithAnnotation lists the other namespaces that may use the hosts of an Ingress.
const SharedWithAnnotation = "shoal.io/shared-with"

// ReservesHosts reports whether an Ingress keeps a namespace off its hosts, by a list of other namespaces or by a login.
func ReservesHosts(ingress *networkingv1.Ingress, namespace string) bool {
	list, restricts := ingress.Annotations[SharedWithAnnotation]
	invited := slices.ContainsFunc(strings.Split(list, ","), func(name string) bool {
		return slices.Contains([]string{namespace, "*"}, strings.TrimSpace(name))
	})
	return ingress.Namespace != namespace && !invited && (restricts || ingress.Annotations["shoal.io/login"] != "")
}
