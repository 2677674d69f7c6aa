package nodehealth

import (
	"encoding/json"
	"time"

	corev1 "k8s.io/api/core/v1"
)

// LinkFault is what a node finds wrong with its link to one other node. Either end, or the network between them, may be at fault.
type LinkFault string

// The faults of a link. The values are sent between peers, and stored.
const (
	// LinkDown means that the reporting node receives nothing from the other node.
	LinkDown LinkFault = "Down"
	// LinkDropsLarge means that the reporting node's small packets arrive, and its full-size packets do not.
	LinkDropsLarge LinkFault = "DropsLargePackets"
)

// MaxLinks is how many failed links a node reports.
const MaxLinks = 8

// LinksAnnotation is on a Node while the node reports failed links. The meta leader writes it, as a JSON list of [Link].
const LinksAnnotation = "shoal.io/failed-links"

// Link is a failed link, as the Node of the reporting end stores it.
type Link struct {
	// Node is the other end.
	Node  string    `json:"node"`
	Fault LinkFault `json:"fault"`
	Since time.Time `json:"since"`
	// Via is the node through which both ends send their pods' packets. Without it they use the failed link, for the reason in Held.
	Via  string `json:"via,omitempty"`
	Held Held   `json:"held,omitempty"`
}

// Held is why a link that is down has no detour.
type Held string

// The reasons.
const (
	HeldBySetting Held = "SettingOff"
	HeldByNoRelay Held = "NoRelay"
)

// LinksOf returns the failed links that a node has reported. An invalid annotation has none.
func LinksOf(node *corev1.Node) []Link {
	text, found := node.Annotations[LinksAnnotation]
	if !found {
		return nil
	}
	var links []Link
	if json.Unmarshal([]byte(text), &links) != nil {
		return nil
	}
	return links
}
