package feed

import (
	"fmt"
	"strings"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"

	"shoal/consensus/store"
	"shoal/peer/state/codec"
)

// Registry is the prefix of the API's objects in the store.
const Registry = "/registry/"

// Prefixes of the kinds that a peer follows directly, as the API's storage writes them.
const (
	Pods            = Registry + "pods/"
	Nodes           = Registry + "minions/"
	Namespaces      = Registry + "namespaces/"
	Services        = Registry + "services/specs/"
	EndpointSlices  = Registry + "endpointslices/"
	ConfigMaps      = Registry + "configmaps/"
	Secrets         = Registry + "secrets/"
	Volumes         = Registry + "persistentvolumes/"
	Policies        = Registry + "networkpolicies/"
	Ingresses       = Registry + "ingress/"
	IngressClasses  = Registry + "ingressclasses/"
	Gateways        = Registry + "gateway.networking.k8s.io/" // all kinds of that group
	ClusterPolicies = Registry + "policy.networking.k8s.io/clusternetworkpolicies/"
)

// NameOf returns the namespace and name in a key below a kind's prefix. The namespace is empty for a cluster-scoped kind.
func NameOf(key, prefix string) (namespace, name string) {
	namespace, name, found := strings.Cut(strings.TrimPrefix(key, prefix), "/")
	if !found {
		return "", namespace
	}
	return namespace, name
}

// Object is any API object that a feed delivers.
type Object interface {
	metav1.Object
	runtime.Object
}

// Decode decodes a stored object, applies this version's defaults, and sets its resourceVersion. It fails for a value that this version cannot read,
// such as a newer kind.
func Decode(value []byte, at store.Revision) (Object, error) {
	raw, err := codec.Decode(value)
	if err != nil {
		return nil, err
	}
	decoded, ok := raw.(Object)
	if !ok {
		return nil, fmt.Errorf("%T has no metadata", raw)
	}
	decoded.SetResourceVersion(at.String())
	return decoded, nil
}
