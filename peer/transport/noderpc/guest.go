package noderpc

import (
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"shoal/consensus/store"
)

// The calls that a guest needs and that upstream's node role does not allow. A full peer serves them, and takes the guest's name from its
// certificate, never from the request.
const (
	// GuestNodePath takes the Node as the guest describes it (a corev1.Node), and returns the stored Node. The full peer creates the Node, and
	// writes its metadata, addresses and daemon endpoints. Fields that other peers trust come from the guest's record.
	GuestNodePath = "/guest/node"
	// GuestRestartingPath takes GuestRestarting and returns an empty object.
	GuestRestartingPath = "/guest/restarting"
	// GuestAnnouncementPath takes an empty object and returns the guest's GuestAnnouncement.
	GuestAnnouncementPath = "/guest/announcement"
	// GuestWithdrawalPath takes the GuestAnnouncement to withdraw, and returns an empty object.
	GuestWithdrawalPath = "/guest/withdrawal"
	// GuestClaimPath takes a GuestClaim without a path and returns GuestProvisioning. It changes nothing.
	GuestClaimPath = "/guest/claim"
	// GuestVolumePath takes a GuestClaim and returns an empty object. The full peer creates the local PersistentVolume, unless it exists.
	GuestVolumePath = "/guest/volume"
	// GuestReclaimPath takes GuestReclaim and returns GuestReclaimed.
	GuestReclaimPath = "/guest/reclaim"
	// GuestLossPath takes GuestLoss and returns an empty object.
	GuestLossPath = "/guest/loss"
	// GuestUnassignedPath takes a list of IPv4 addresses, and returns those that no pod has.
	GuestUnassignedPath = "/guest/unassigned"
	// GuestDeparturePath takes an empty object and returns a departure.Verdict on the guest's local volumes.
	GuestDeparturePath = "/guest/departure"
	// GuestLeavePath takes and returns an empty object. The full peer deletes the guest's Node and its record.
	GuestLeavePath = "/guest/leave"
)

// GuestRestarting announces a restart of the guest's peer.
type GuestRestarting struct {
	// For 0.7: its peers ignore an announcement unless Restarting is true.
	Restarting bool `json:"restarting"`
}

// GuestAnnouncement identifies a restart announcement.
type GuestAnnouncement struct {
	// Revision is 0 if there is no announcement.
	Revision store.Revision `json:"revision"`
}

// GuestClaim names an unbound claim of a pod that is bound to the guest.
type GuestClaim struct {
	Namespace string    `json:"namespace"`
	Name      string    `json:"name"`
	UID       types.UID `json:"uid"`
	// Path is the directory that the guest has created for the volume.
	Path string `json:"path,omitempty"`
}

// GuestProvisioning says who provisions a claim.
type GuestProvisioning struct {
	// Local is set if the guest does: the claim has a class of the local provisioner, and selects no other node.
	Local bool `json:"local"`
	// NodePath is that parameter of the class. Refused says why the class's parameters allow no volume.
	NodePath string `json:"nodePath,omitempty"`
	Refused  string `json:"refused,omitempty"`
}

// GuestLoss says whether the directory of a local volume of the guest is lost.
type GuestLoss struct {
	Volume string `json:"volume"`
	Lost   bool   `json:"lost,omitempty"`
}

// GuestReclaim asks about a released local volume of the guest.
type GuestReclaim struct {
	Volume *corev1.PersistentVolume `json:"volume"` // as the guest saw it; only its name and UID are used
	// Removed reports that the directory is gone, so that the full peer deletes the PersistentVolume.
	Removed bool `json:"removed,omitempty"`
}

// GuestReclaimed is the response to GuestReclaim.
type GuestReclaimed struct {
	// Due is set if the directory may be removed now: the volume is released, and past the setting keep-deleted.
	Due bool `json:"due"`
	// Done is set if the guest need not ask again until the volume changes.
	Done bool `json:"done"`
}
