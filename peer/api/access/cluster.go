package access

import "shoal/peer/pki"

// Cluster provides the cluster state that authentication depends on, and is notified of revocations.
type Cluster interface {
	// Condemned reports whether leaked keys are being replaced. No join tokens can be created meanwhile.
	Condemned() bool
	// Revoked is called after users' certificates were revoked.
	Revoked()
	// RefusePeer returns an error for a peer that has left the cluster or was removed from it.
	RefusePeer(peer pki.PeerCertificate) error
}
