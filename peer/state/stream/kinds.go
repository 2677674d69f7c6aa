package stream

import (
	"encoding/json"
	"errors"
	"net/netip"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	guestrules "shoal/internal/rules/guest"
	"shoal/internal/rules/nodehealth"
	"shoal/internal/rules/protocol"
	"shoal/mesh/membership"
	"shoal/peer/state/feed"
	"shoal/peer/state/projection"
	"shoal/peer/wire/storekey"
)

// kindID is a kind's number on the wire. Package storekey has the numbers of the records. New kinds are appended.
type kindID uint8

const (
	kindMembers         kindID = 0
	kindNodes           kindID = 2
	kindNamespaces      kindID = 3
	kindClusterPolicies kindID = 4
	kindVolumes         kindID = 5
	kindServices        kindID = 11
	kindSlices          kindID = 12
	kindPolicies        kindID = 13
	kindPods            kindID = 14
	kindConfigMaps      kindID = 15
	kindSecrets         kindID = 16
)

var kindShards = kindID(storekey.Of(storekey.Shards).Guests.Kind)

// kind says what guests see of some keys.
type kind struct {
	// prefix is one whole key unless it ends with a slash.
	prefix string
	meta   bool
	// read is nil for the roster, which is not in the store, and for topics of names.
	read func(stored []byte) (visible, error)
	// names topics have no state. They report that an object has changed which a volume of the guest's pods uses.
	names bool
}

// visible is what guests see of a stored value.
type visible struct {
	// shared is for all guests, or in kindPods for those that have selected the namespace. Nil is nothing.
	shared []byte
	// owner is the node that sees the whole value.
	owner string
	// uses are the keys of the Secrets and ConfigMaps in a pod's volumes.
	uses []string
}

// kinds is all that a guest can read through the stream.
var kinds = withRecords([]kind{
	kindMembers:         {prefix: "members/", meta: true},
	kindNodes:           {prefix: feed.Nodes, meta: true, read: projected(projection.Node)},
	kindNamespaces:      {prefix: feed.Namespaces, meta: true, read: projected(projection.Namespace)},
	kindClusterPolicies: {prefix: feed.ClusterPolicies, meta: true, read: clusterPolicy},
	kindVolumes:         {prefix: feed.Volumes, meta: true, read: localVolume},
	kindServices:        {prefix: feed.Services, read: projected(projection.Service)},
	kindSlices:          {prefix: feed.EndpointSlices, read: projected(projection.Slice)},
	kindPolicies:        {prefix: feed.Policies, read: projected(projection.Policy)},
	kindPods:            {prefix: feed.Pods, read: projected(projection.Pod)},
	kindConfigMaps:      {prefix: feed.ConfigMaps, names: true},
	kindSecrets:         {prefix: feed.Secrets, names: true},
})

// withRecords adds the records that package storekey declares as visible.
func withRecords(all []kind) []kind {
	for _, record := range storekey.All() {
		if !record.Guests.Keys {
			continue
		}
		id := int(record.Guests.Kind)
		all = append(all, make([]kind, max(0, id+1-len(all)))...)
		all[id] = kind{prefix: record.Key, meta: true, read: existence}
		if record.Guests.Values {
			all[id].read = public
		}
	}
	return all
}

func (k *kind) covers(key string) bool {
	return key == k.prefix || strings.HasSuffix(k.prefix, "/") && strings.HasPrefix(key, k.prefix)
}

func existence([]byte) (visible, error) { return visible{shared: []byte{1}}, nil }

func public(stored []byte) (visible, error) { return visible{shared: stored}, nil }

func projected(p projection.Projection) func([]byte) (visible, error) {
	return func(stored []byte) (v visible, err error) {
		object, err := feed.Decode(stored, 0)
		if err != nil {
			return v, err
		}
		switch o := object.(type) {
		case *corev1.Node:
			v.owner = o.Name
			if guestrules.Is(o) { // the roster says which guests are lost
				o.Spec.Taints = slices.DeleteFunc(o.Spec.Taints, func(t corev1.Taint) bool { return t.Key != nodehealth.Taint })
				o.Status.Conditions = slices.DeleteFunc(o.Status.Conditions, func(c corev1.NodeCondition) bool {
					return c.Type != nodehealth.Condition
				})
			}
		case *corev1.Pod:
			v.owner, v.uses = o.Spec.NodeName, mounted(o)
		}
		v.shared, err = p.Encode(object)
		return v, err
	}
}

func mounted(pod *corev1.Pod) (keys []string) {
	add := func(prefix, name string) { keys = append(keys, prefix+pod.Namespace+"/"+name) }
	for _, volume := range pod.Spec.Volumes {
		switch {
		case volume.ConfigMap != nil:
			add(feed.ConfigMaps, volume.ConfigMap.Name)
		case volume.Secret != nil:
			add(feed.Secrets, volume.Secret.SecretName)
		case volume.Projected != nil:
			for _, source := range volume.Projected.Sources {
				if source.ConfigMap != nil {
					add(feed.ConfigMaps, source.ConfigMap.Name)
				}
				if source.Secret != nil {
					add(feed.Secrets, source.Secret.Name)
				}
			}
		}
	}
	return keys
}

// localVolume shows a local volume to the one node that has its directory.
func localVolume(stored []byte) (v visible, err error) {
	object, err := feed.Decode(stored, 0)
	volume, ok := object.(*corev1.PersistentVolume)
	if !ok || volume.Spec.Local == nil || volume.Spec.NodeAffinity == nil || volume.Spec.NodeAffinity.Required == nil {
		return v, err
	}
	for _, term := range volume.Spec.NodeAffinity.Required.NodeSelectorTerms {
		for _, e := range term.MatchExpressions {
			if e.Key == corev1.LabelHostname && e.Operator == corev1.NodeSelectorOpIn && len(e.Values) == 1 {
				v.owner = e.Values[0]
			}
		}
	}
	return v, nil
}

// clusterPolicy keeps the name and the spec of a custom resource.
func clusterPolicy(stored []byte) (v visible, err error) {
	var policy struct {
		Metadata struct {
			Name string `json:"name"`
		} `json:"metadata"`
		Spec json.RawMessage `json:"spec"`
	}
	if err = json.Unmarshal(stored, &policy); err == nil {
		v.shared, err = json.Marshal(policy)
	}
	return v, err
}

// member is what guests see of a peer. Its key is the peer's ID.
type member struct {
	Name    string            `json:"n"`
	Address netip.AddrPort    `json:"a"`
	Status  membership.Status `json:"s"`
	Zone    string            `json:"z,omitempty"`
	MTU     uint16            `json:"m,omitempty"`
	Witness bool              `json:"w,omitempty"`
	Guest   bool              `json:"g,omitempty"`
	Removed bool              `json:"r,omitempty"`
	Level   protocol.Level    `json:"l,omitempty"`
}

func encodeMember(m membership.Member) []byte {
	seen := member{m.Name, m.Address, m.Status, m.Tags.Zone, m.Tags.MTU, m.Tags.Witness, m.Guest, m.Removed, m.Tags.Level}
	value, _ := json.Marshal(seen) // no field can fail
	return value
}

func decodeMember(peerID string, value []byte) (membership.Member, error) {
	var m member
	if err := json.Unmarshal(value, &m); err != nil {
		return membership.Member{}, err
	}
	if m.Status < membership.Alive || m.Status > membership.Left {
		return membership.Member{}, errors.New("unknown status")
	}
	return membership.Member{
		PeerID: peerID, Name: m.Name, Address: m.Address, Status: m.Status, Removed: m.Removed, Guest: m.Guest,
		Tags: membership.Tags{Zone: m.Zone, MTU: m.MTU, Witness: m.Witness, Level: m.Level},
	}, nil
}
