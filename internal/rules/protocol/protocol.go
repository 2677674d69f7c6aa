// Package protocol answers whether every peer is new enough for a feature.
//
// A peer announces its [Level] in gossip and in its Node's status. Each [Feature] and each setting that the last release lacks declares the
// level that it needs. The table in docs/upgrades-reference.md is generated from those declarations.
package protocol

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"shoal/internal/rules/annotations"
)

// Level says what a peer understands. It rises by one with each release, and includes all lower levels. A peer that announces no level has
// level 0.
type Level uint16

// The levels of the supported releases.
const (
	V07 Level = iota + 7
	V08

	// Current is the level of this binary.
	Current = V08
	// Oldest is the level of the last release. Peers and clients below it are refused.
	Oldest = Current - 1
)

// String returns the release that introduced the level.
func (l Level) String() string {
	if l == 0 {
		return "0.6 or earlier"
	}
	return "0." + strconv.Itoa(int(l))
}

const nodeFeaturePrefix = "ShoalProtocol"

// NodeFeature returns the entry of a Node's status.declaredFeatures that announces the level.
func (l Level) NodeFeature() string { return nodeFeaturePrefix + strconv.Itoa(int(l)) }

// OfNode returns the level that a Node's status announces, or 0.
func OfNode(node *corev1.Node) (level Level) {
	for _, feature := range node.Status.DeclaredFeatures {
		digits, announced := strings.CutPrefix(feature, nodeFeaturePrefix)
		number, err := strconv.ParseUint(digits, 10, 16)
		if announced && err == nil {
			level = max(level, Level(number))
		}
	}
	return level
}

// Peers has the level of each peer, by name. It includes peers that are down, because any of them may return and lead a shard.
type Peers map[string]Level

// OfNodes returns the levels of the full peers and guests that run the Nodes. It is for clients, which see no gossip. Witnesses have no Node.
func OfNodes(nodes []corev1.Node) Peers {
	peers := Peers{}
	for i := range nodes {
		if nodes[i].Annotations[annotations.Peer] != "" {
			peers[nodes[i].Name] = OfNode(&nodes[i])
		}
	}
	return peers
}

// Below returns the sorted names of the peers that lack a level.
func (p Peers) Below(needed Level) (names []string) {
	for name, level := range p {
		if level < needed {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names
}

// Require returns an [OlderPeersError] if a peer is too old for a feature.
func (p Peers) Require(feature Feature) error {
	if older := p.Below(feature.Needs); len(older) > 0 {
		return &OlderPeersError{Feature: feature, Names: older}
	}
	return nil
}

// OlderPeersError names the peers that are too old for a feature, and says what they do instead.
type OlderPeersError struct {
	Feature Feature
	Names   []string
}

// Error implements error.
func (e *OlderPeersError) Error() string {
	return fmt.Sprintf("%s: a version before %s runs on %s, so %s. Run `peer upgrade`",
		e.Feature.Name, e.Feature.Needs, strings.Join(e.Names, ", "), e.Feature.Otherwise)
}
