package entry

import (
	"context"
	"net/netip"

	"shoal/mesh/membership"
	"shoal/peer/identity"
	"shoal/peer/link"
	"shoal/peer/records"
)

// Known is what this peer knows of others that come back.
type Known struct {
	Records *records.Records
	Members *membership.Membership
	Link    *link.Link
}

var _ identity.Known = Known{}

// OnRecord implements identity.Known.
func (k Known) OnRecord(ctx context.Context, peerID string) error {
	known, left, err := k.Records.OnRecord(ctx, peerID)
	switch {
	case left:
		return identity.RemovedRefusal(peerID)
	case err == nil && !known:
		return identity.UnknownRefusal(peerID)
	}
	return err
}

// Standing implements identity.Known.
func (k Known) Standing(ctx context.Context, peerID string, from netip.Addr) identity.Standing {
	return StandingOf{Records: k.Records, Address: k.Members.Address, Answers: k.answers}.Tell(ctx, peerID, from)
}

func (k Known) answers(ctx context.Context, peerID string) bool {
	conn, err := k.Link.Dial(ctx, peerID, identity.ReturnService)
	if err == nil {
		_ = conn.Close()
	}
	return err == nil
}
