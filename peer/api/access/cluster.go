package access

import (
	"context"

	"shoal/peer/pki"
)

// Cluster is what the cluster has to say about who may come in, and what it hears of it.
type Cluster interface {
	// HidesTokens reports whether every peer can check a join token of which a hash alone is stored.
	HidesTokens() bool
	// Condemned reports whether keys are being replaced that have leaked. Join tokens are not made meanwhile.
	Condemned() bool
	// CheckGuestSupport returns an error while the version of a full peer knows no guests.
	CheckGuestSupport(ctx context.Context) error
	// Revoked is called when certificates of users have been taken back.
	Revoked()
	// RefusePeer returns an error for a peer that has left the cluster or was removed from it.
	RefusePeer(peer pki.PeerCertificate) error
}
