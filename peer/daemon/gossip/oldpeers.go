package gossip

import (
	"context"
	"fmt"
	"sync"

	"shoal/mesh/membership"
	"shoal/mesh/relay"
	"shoal/peer/pki"
	"shoal/peer/transport/noderpc"
)

// OldPeers refuses the members that are older than the last release. Such a member was down during the upgrade, or was rolled back. It reaches
// neither the store nor a leader, so the cluster treats it as down. The zero value refuses none.
type OldPeers struct {
	members sync.Map // membership.Member by peer ID
}

// Refuse is transport.Config.RefuseService.
func (o *OldPeers) Refuse(peerID, name string) error {
	found, old := o.members.Load(peerID)
	if !old {
		return nil
	}
	member := found.(membership.Member)
	switch name {
	case service, pki.ReturnService, relay.HomeService, relay.CallService, relay.DirectService:
		return nil // with these, a member says that it was upgraded
	case noderpc.Service:
		if member.Guest {
			return nil // a first start asks guests for their version; no guest may call this service
		}
	}
	return fmt.Errorf("%s runs %s, which is too old", member.Name, member.Tags.Level)
}

// Roster lists the members and the guests.
type Roster interface {
	Subscribe(ctx context.Context) <-chan membership.Event
	Members() []membership.Member
}

// Run follows the roster until ctx is done. It calls refused whenever a member has become too old.
func (o *OldPeers) Run(ctx context.Context, roster Roster, refused func()) error {
	events := roster.Subscribe(ctx)
	note := func(member membership.Member) {
		if !member.TooOld() {
			o.members.Delete(member.PeerID)
		} else if _, known := o.members.Swap(member.PeerID, member); !known {
			refused()
		}
	}
	for _, member := range roster.Members() { // a subscription begins with only the live ones
		note(member)
	}
	for event := range events {
		note(event.Member)
	}
	return nil
}
