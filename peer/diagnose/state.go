package diagnose

import (
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/kubernetes/scheme"

	"shoal/placement"
)

// State is the initial state of a simulation of the live cluster.
type State struct {
	At time.Time `json:"at"`
	Layout
	Objects []json.RawMessage `json:"objects"`
}

// Layout is the placement of shards and namespaces.
type Layout struct {
	Shards []Shard `json:"shards"`
	// Namespaces says which shard each is in.
	Namespaces map[string]uint64 `json:"namespaces"`
	// Witnesses are the peers without a node, with their zones.
	Witnesses    map[string]string `json:"witnesses,omitempty"`
	Voters       int               `json:"voters"`
	ReplaceAfter time.Duration     `json:"replaceAfter"`
	EvictAfter   time.Duration     `json:"evictAfter,omitempty"`
	// BehindNAT are the peers and guests that accept no inbound connections, each with those of them that it reaches directly. The other pairs of
	// them need one of the Relays. All are given by name.
	BehindNAT map[string][]string `json:"behindNAT,omitempty"`
	Relays    []string            `json:"relays,omitempty"`
}

// unsimulated are the kinds that do not affect scheduling.
var unsimulated = []string{
	"events", "services", "endpointslices", "ingresses", "ingressclasses", "networkpolicies", "clusternetworkpolicies",
	"gatewayclasses", "gateways", "httproutes", "grpcroutes", "tlsroutes", "tcproutes", "udproutes",
}

// Hidden names a kind that the state has, and that the picture's user may not list everywhere; nil if there is none.
func (p *Snapshot) Hidden() *Kind {
	for _, kind := range Kinds {
		if !slices.Contains(unsimulated, kind.Resource) && !p.may(kind, "") {
			return kind
		}
	}
	return nil
}

// State is that of the picture.
func (p *Snapshot) State(layout Layout) (*State, error) {
	s := &State{At: p.At, Layout: layout}
	for _, kind := range Kinds {
		if slices.Contains(unsimulated, kind.Resource) {
			continue
		}
		for _, shared := range p.objects[kind] {
			o := shared.DeepCopyObject()
			kinds, _, err := scheme.Scheme.ObjectKinds(o)
			if err != nil {
				return nil, err
			}
			o.GetObjectKind().SetGroupVersionKind(kinds[0])
			text, err := json.Marshal(o)
			if err != nil {
				return nil, err
			}
			s.Objects = append(s.Objects, text)
		}
	}
	return s, nil
}

// Decode reads the objects, into new values at each call.
func (s *State) Decode() ([]placement.Object, error) {
	objects := make([]placement.Object, 0, len(s.Objects))
	for i, text := range s.Objects {
		decoded, err := runtime.Decode(scheme.Codecs.UniversalDeserializer(), text)
		o, is := decoded.(placement.Object)
		if err != nil || !is {
			return nil, fmt.Errorf("object %d of the cluster cannot be read by this version: %w", i+1, err)
		}
		objects = append(objects, o)
	}
	return objects, nil
}
