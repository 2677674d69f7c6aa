package replvol

import (
	"encoding/json"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"

	"shoal/internal/rules/longhorn"
)

const (
	// Driver is the name of the CSI driver, and of the provisioner.
	Driver = "replicated.shoal.io"
	// LabelPrefix followed by a volume's name is the label of the nodes that have an in-sync replica. The volume's node affinity, which is
	// immutable, requires that label.
	LabelPrefix = "copy.shoal.io/"
	// OfferAnnotation holds a node's [Offer]. A node without it accepts no replicas.
	OfferAnnotation = "shoal.io/volumes"
)

// Provisions reports whether the claims of a class get replicated volumes.
func Provisions(class *storagev1.StorageClass) bool {
	return class.Provisioner == Driver || longhorn.IsAdopted(class)
}

// Offer describes a host's support and capacity for replicated volumes.
type Offer struct {
	// Room is the approximate capacity for new replicas, in bytes.
	Room int64 `json:"room"`
	// FileSystems lists the file systems that the host can create.
	FileSystems []string `json:"fileSystems,omitempty"`
	// Rebuilding names the volumes whose replica on this node is not in sync yet. Room already excludes them.
	Rebuilding []string `json:"rebuilding,omitempty"`
	// LastReplicas are the volumes that a drain of this node waits for.
	LastReplicas []LastReplica `json:"lastReplicas,omitempty"`
	// Strays are the replicas on this node that a stranded volume could continue from, and that its record does not list.
	Strays []Stray `json:"strays,omitempty"`
	// ShuttingDown says that the host is shutting down in order. Unlike the Ready condition's message, it stays when the node becomes unreachable.
	ShuttingDown bool `json:"shuttingDown,omitempty"`
	// Freezes says that the host freezes pods whose volumes have lost their leases.
	Freezes bool `json:"freezes,omitempty"`
	// Lacks is the reason why the host accepts no replicas, if any.
	Lacks string `json:"lacks,omitempty"`
}

// OfferOf parses a node's offer. A missing or invalid annotation offers nothing.
func OfferOf(node *corev1.Node) (o Offer) {
	if json.Unmarshal([]byte(node.Annotations[OfferAnnotation]), &o) != nil {
		return Offer{Lacks: "its peer has announced no capacity for volumes"}
	}
	return o
}

// NoteReplicas fills in Rebuilding and LastReplicas for a host.
func (o *Offer) NoteReplicas(all []*Record, host string, alive func(*Member) bool) {
	for _, r := range all {
		if own := r.On(host); own != nil && own.Usable() && !own.InSync && !r.Snapshot && !r.Deleted {
			o.Rebuilding = append(o.Rebuilding, r.Name)
		}
		if last, is := r.LastReplicaOn(host, alive); is {
			o.LastReplicas = append(o.LastReplicas, last)
		}
	}
	slices.Sort(o.Rebuilding)
	slices.SortFunc(o.LastReplicas, func(a, b LastReplica) int { return strings.Compare(a.Claim, b.Claim) })
}

// String returns the value of [OfferAnnotation].
func (o Offer) String() string {
	// For 0.7: it refuses the parameter minCopies and passphrase changes while a node that accepts replicas lacks these two fields.
	annotation := struct {
		Offer
		MinCopies   bool `json:"minCopies,omitempty"`
		UnwrapsKeys bool `json:"unwrapsKeys,omitempty"`
	}{o, o.Lacks == "", o.Lacks == ""}
	text, _ := json.Marshal(annotation) // cannot fail for this type
	return string(text)
}
