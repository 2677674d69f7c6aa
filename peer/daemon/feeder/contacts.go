package feeder

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"time"

	"shoal/mesh/membership"
	"shoal/mesh/relay"
	"shoal/peer/pki"
)

// Roster is the feeder's list of peers, as *stream.Client has it.
type Roster interface {
	Feeder() (peerID string, changed <-chan struct{})
	Members() []membership.Member
	Member(peerID string) (membership.Member, bool)
	Subscribe(ctx context.Context) <-chan membership.Event
}

// Contacts finds the trusted peers for a guest. It stands for gossip: it knows their addresses, and the way to those behind NAT.
type Contacts struct {
	Self   *pki.Peer
	Roster Roster
	// Dial connects to an address, and Away to a peer behind NAT.
	Dial func(ctx context.Context, address string) (net.Conn, error)
	Away relay.Away
}

func (c *Contacts) pinned() []pki.Contact { return c.Self.GuestState().Trusted }

// current returns a peer as the feeder sees it now. Without a feeder the roster may be older than the pinned peers.
func (c *Contacts) current(peerID string) (membership.Member, bool) {
	if feeder, _ := c.Roster.Feeder(); feeder == "" {
		return membership.Member{}, false
	}
	return c.Roster.Member(peerID)
}

// Feeders are the IDs of the peers that can feed the guest.
func (c *Contacts) Feeders() (ids []string) {
	for _, contact := range c.pinned() {
		if !contact.Witness {
			ids = append(ids, contact.ID)
		}
	}
	return ids
}

// Relays are the IDs of the peers that accept connections, and are not known to be down.
func (c *Contacts) Relays() (ids []string) {
	for _, contact := range c.pinned() {
		if member, known := c.current(contact.ID); !relay.Leads(contact.Address) && (!known || member.Status == membership.Alive) {
			ids = append(ids, contact.ID)
		}
	}
	return ids
}

// Resolve is transport.Config.Resolve.
func (c *Contacts) Resolve(peerID string) (string, error) {
	if member, known := c.current(peerID); known && member.Status == membership.Alive {
		return member.Address.String(), nil
	}
	for _, contact := range c.pinned() {
		if contact.ID == peerID {
			return contact.Address.String(), nil
		}
	}
	return "", fmt.Errorf("peer %s is not among the trusted peers that this guest knows", peerID)
}

// Connect is transport.Config.Connect.
func (c *Contacts) Connect(ctx context.Context, address string) (net.Conn, error) {
	if at, err := netip.ParseAddrPort(address); err == nil {
		if peerID, behind := relay.PeerAt(at.Addr()); behind {
			return c.Away.Connect(ctx, peerID)
		}
	}
	return c.Dial(ctx, address)
}

// compareAgain is when pinned peers that still differ from the roster are fetched again: a peer gossips its address before it records it.
const compareAgain = 15 * time.Second

// Run has the pinned peers fetched again when the roster contradicts them, until ctx ends. It never takes the list from the roster: a feeder that has
// just started, or is cut off, knows only some peers, and a guest that forgot the others would depend on that feeder.
func (c *Contacts) Run(ctx context.Context) error {
	events := c.Roster.Subscribe(ctx)
	again := time.After(0)
	for {
		select {
		case <-again:
		case event, open := <-events:
			if !open {
				return nil
			}
			if event.Member.Guest {
				continue // there may be a thousand, and none is pinned
			}
			if event.Kind == membership.EventFailed {
				c.Away.Lost(event.Member.PeerID)
			}
		}
		if outdated(c.pinned(), c.Roster.Members()) {
			c.Self.MarkOutdated()
			again = time.After(compareAgain)
		}
	}
}

// outdated reports whether a trusted peer has joined, moved or gone since the list was fetched. PURE.
func outdated(pinned []pki.Contact, roster []membership.Member) bool {
	return slices.ContainsFunc(roster, func(m membership.Member) bool {
		i := slices.IndexFunc(pinned, func(contact pki.Contact) bool { return contact.ID == m.PeerID })
		switch {
		case m.Guest || !m.Belongs():
			return i >= 0
		case m.Status != membership.Alive:
			return false
		}
		return i < 0 || pinned[i].Address != m.Address
	})
}
