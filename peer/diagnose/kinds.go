package diagnose

import (
	"bytes"
	"encoding/json"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"
	policyv1 "sigs.k8s.io/network-policy-api/apis/v1beta1"

	"shoal/consensus/store"
	"shoal/peer/diagnose/answer"
	"shoal/peer/state/feed"
)

// Kind is a kind of object in a snapshot.
type Kind struct {
	Name, Group, Resource string
	// Prefix is that of its keys in the store.
	Prefix string
	// custom creates an empty object of a kind that is stored as JSON.
	custom func() feed.Object
}

// Names of kinds that several rules use.
const (
	kindNode       = "Node"
	kindService    = "Service"
	kindIngress    = "Ingress"
	kindGateway    = "Gateway"
	kindClaim      = "PersistentVolumeClaim"
	kindRelease    = "Release"
	kindAutoscaler = "HorizontalPodAutoscaler"
)

func builtin(group string, names ...string) (list []*Kind) {
	for _, name := range names {
		list = append(list, &Kind{Name: name, Group: group, Resource: answer.Plural(name), Prefix: feed.Registry + answer.Plural(name) + "/"})
	}
	return list
}

func custom[T any, P interface {
	*T
	feed.Object
}](group, name string) *Kind {
	return &Kind{name, group, answer.Plural(name), feed.Registry + group + "/" + answer.Plural(name) + "/", func() feed.Object { return P(new(T)) }}
}

// Kinds that permissions are checked for by name.
var (
	Pods           = &Kind{Name: "Pod", Resource: "pods", Prefix: feed.Pods}
	Nodes          = &Kind{Name: kindNode, Resource: "nodes", Prefix: feed.Nodes}
	warnings       = builtin("", "Event")[0]
	endpointSlices = builtin("discovery.k8s.io", "EndpointSlice")[0]
)

// Kinds are all kinds in a snapshot.
var Kinds = slices.Concat([]*Kind{
	Pods, Nodes, warnings, endpointSlices,
	{Name: kindService, Resource: "services", Prefix: feed.Services},
	{Name: "ReplicationController", Resource: "replicationcontrollers", Prefix: feed.Registry + "controllers/"},
	{Name: kindIngress, Group: "networking.k8s.io", Resource: "ingresses", Prefix: feed.Ingresses},
	custom[gatewayv1.GatewayClass](gatewayv1.GroupName, "GatewayClass"), custom[gatewayv1.Gateway](gatewayv1.GroupName, kindGateway),
	custom[gatewayv1.HTTPRoute](gatewayv1.GroupName, "HTTPRoute"), custom[gatewayv1.GRPCRoute](gatewayv1.GroupName, "GRPCRoute"),
	custom[gatewayv1.TLSRoute](gatewayv1.GroupName, "TLSRoute"), custom[gatewayv1.TCPRoute](gatewayv1.GroupName, "TCPRoute"),
	custom[gatewayv1.UDPRoute](gatewayv1.GroupName, "UDPRoute"),
	custom[policyv1.ClusterNetworkPolicy](policyv1.GroupName, "ClusterNetworkPolicy"),
},
	builtin("", "Namespace", "PersistentVolume", kindClaim, "LimitRange"),
	builtin("apps", "Deployment", "ReplicaSet", "StatefulSet", "DaemonSet", "ControllerRevision"),
	builtin("batch", "Job", "CronJob"),
	builtin("autoscaling", kindAutoscaler),
	builtin("policy", "PodDisruptionBudget"),
	builtin("networking.k8s.io", "NetworkPolicy", "IngressClass"),
	builtin("scheduling.k8s.io", "PriorityClass", "PodGroup"),
	builtin("storage.k8s.io", "StorageClass", "CSINode", "CSIDriver", "CSIStorageCapacity", "VolumeAttachment"),
	builtin("resource.k8s.io", "ResourceClaim", "DeviceClass", "ResourceSlice", "DeviceTaintRule"),
)

// kinds are Kinds by name.
var kinds = func() map[string]*Kind {
	byName := map[string]*Kind{}
	for _, kind := range Kinds {
		byName[kind.Name] = kind
	}
	return byName
}()

// KindOf is the kind of a key in the store, nil if snapshots do not have it.
func KindOf(key string) *Kind {
	for _, kind := range Kinds {
		if strings.HasPrefix(key, kind.Prefix) {
			return kind
		}
	}
	return nil
}

// KindNamed resolves a kind as kubectl takes it. It is nil for other words.
func KindNamed(word string) *Kind { return kinds[answer.KindNamed(word)] }

// Namespaced reports whether objects of the kind are in a namespace.
func (k *Kind) Namespaced() bool { return answer.Namespaced(k.Name) }

// Filter selects from the store what belongs in a snapshot. Of events, those are the warnings.
var Filter = feed.Filter{
	Key: func(key string) bool { return KindOf(key) != nil },
	Value: func(key string, value []byte) bool {
		return !strings.HasPrefix(key, warnings.Prefix) || bytes.Contains(value, []byte(corev1.EventTypeWarning))
	},
	Trim: func(o feed.Object) feed.Object {
		o.SetManagedFields(nil)
		delete(o.GetAnnotations(), corev1.LastAppliedConfigAnnotation)
		return o
	},
	Decode: func(value []byte, at store.Revision) (feed.Object, error) {
		var head struct{ Kind string }
		if bytes.HasPrefix(value, []byte("{")) && json.Unmarshal(value, &head) == nil {
			if kind := kinds[head.Kind]; kind != nil && kind.custom != nil {
				o := kind.custom()
				err := json.Unmarshal(value, o)
				o.SetResourceVersion(at.String())
				return o, err
			}
		}
		return feed.Decode(value, at)
	},
}
