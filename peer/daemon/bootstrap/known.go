package bootstrap

import (
	"context"
	"net/netip"

	"shoal/mesh/membership"
	"shoal/peer/pki"
	"shoal/peer/state/records"
	"shoal/peer/transport"
)

// Known looks up rejoining peers in the cluster's records and in gossip.
type Known struct {
	Records *records.Records
	Members *membership.Membership
	Link    *transport.Link
	Clock   pki.Clock // the cluster's
}

var _ pki.Known = Known{}

// OnRecord implements pki.Known.
func (k Known) OnRecord(ctx context.Context, peerID string) error {
	known, left, err := k.Records.OnRecord(ctx, peerID)
	switch {
	case left:
		return pki.RemovedRefusal(peerID)
	case err == nil && !known:
		return pki.UnknownRefusal(peerID)
	}
	return err
}

// Standing implements pki.Known.
func (k Known) Standing(ctx context.Context, peerID string, from netip.Addr) pki.Standing {
	return StandingOf{Records: k.Records, Address: k.Members.Address, Answers: k.answers}.Tell(ctx, peerID, from)
}

func (k Known) answers(ctx context.Context, peerID string) bool {
	return k.serves(ctx, peerID, pki.ReturnService)
}

func (k Known) serves(ctx context.Context, peerID, service string) bool {
	conn, err := k.Link.Dial(ctx, peerID, service)
	if err == nil {
		_ = conn.Close()
	}
	return err == nil
}
