package membership

import (
	"context"
	"net/netip"
	"time"

	"github.com/hashicorp/serf/serf"
	"k8s.io/apimachinery/pkg/util/sets"

	"shoal/internal/rules/protocol"
)

// Status is a peer's state according to gossip.
type Status int

// The states of a member.
const (
	Alive  Status = iota + 1 // reachable, or not yet declared failed
	Failed                   // unreachable; kept until it comes back or is removed
	Left                     // left gracefully
)

func (s Status) String() string {
	switch s {
	case Alive:
		return "alive"
	case Failed:
		return "failed"
	case Left:
		return "left"
	}
	return "unknown"
}

// Member is one peer as gossip knows it.
type Member struct {
	PeerID  string
	Name    string
	Address netip.AddrPort
	Tags    Tags
	Status  Status
	// Removed comes from the cluster's state, not from gossip: see [Membership.SetRemoved].
	Removed bool
	// Guest is never set by gossip, in which guests take no part. The roster adds them to the members.
	Guest bool
}

// Belongs reports whether a member is alive or may come back. Callers must allow for such a member's limits, such as its MTU.
func (m Member) Belongs() bool { return m.Status != Left && !m.Removed }

// TooOld reports whether a member that belongs to the cluster is older than the last release.
func (m Member) TooOld() bool { return m.Belongs() && m.Tags.Level < protocol.Oldest }

// EventKind says what happened to a member.
type EventKind int

// The kinds of event: a member joined or came back, became unreachable, left gracefully, or changed in another way.
const (
	EventJoined EventKind = iota + 1
	EventFailed
	EventLeft
	EventUpdated
)

func (k EventKind) String() string {
	switch k {
	case EventJoined:
		return "joined"
	case EventFailed:
		return "failed"
	case EventLeft:
		return "left"
	case EventUpdated:
		return "updated"
	}
	return "unknown"
}

// Event is one change of a member.
type Event struct {
	Kind   EventKind
	Member Member
}

// Subscribe returns a channel of all future changes, preceded by an EventJoined for every live member, including this peer, so that
// no change is missed. A slow reader blocks neither gossip nor other readers: its events are queued. The channel is closed when ctx
// is done or gossip stops.
func (m *Membership) Subscribe(ctx context.Context) <-chan Event {
	return m.subscribe(ctx, m.Done())
}

// follow applies serf's events to the member table and notifies the subscribers, until serf stops.
func (m *Membership) follow(events <-chan serf.Event) {
	for {
		select {
		case <-m.serf.ShutdownCh():
			return
		case e := <-events:
			if change, ok := e.(serf.MemberEvent); ok {
				m.apply(change)
			}
		}
	}
}

func (m *Membership) apply(change serf.MemberEvent) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, changed := range change.Members {
		member := decodeMember(changed)
		m.digest.updateMember(changed, member.Status == Alive && change.Type != serf.EventMemberReap)
		m.dropVerdict(member.PeerID)
		switch change.Type {
		case serf.EventMemberJoin:
			if m.doubt.noteAlive(member.PeerID, time.Now()) {
				m.logger.Warn("gossip marks live peers as failed: hosts or network are overloaded; failure detection is slower while that lasts",
					"later", refuteWindow)
			}
			member.Status = Alive
			m.publish(EventJoined, member)
		case serf.EventMemberUpdate:
			m.publish(EventUpdated, member)
		case serf.EventMemberFailed:
			member.Status = Failed
			m.handleFailure(member)
		case serf.EventMemberLeave:
			member.Status = Left
			m.publish(EventLeft, member)
		case serf.EventMemberReap:
			if before, known := m.members[member.PeerID]; known && before.Status != Left { // a graceful leave was already published
				member.Status = Left
				m.publish(EventLeft, member)
			}
			delete(m.members, member.PeerID)
			m.sorted, m.alive = nil, nil
		default: // not about members
		}
	}
}

// SetRemoved sets the IDs of the peers that were removed from the cluster. A dead peer cannot leave gracefully, so it remains a
// failed member for a day.
func (m *Membership) SetRemoved(peerIDs []string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.removed = sets.New(peerIDs...)
	for _, member := range m.members {
		m.publish(EventUpdated, member)
	}
}

// publish sets member.Removed, stores the member and notifies the subscribers if it has changed. The caller holds the lock.
func (m *Membership) publish(kind EventKind, member Member) {
	member.Removed = m.removed.Has(member.PeerID)
	m.put(kind, member)
}

func decodeMember(s serf.Member) Member {
	addr, _ := netip.AddrFromSlice(s.Addr) // an invalid address stays invalid: Address says "unknown"
	m := Member{PeerID: s.Name, Name: s.Tags[tagName], Tags: decodeTags(s.Tags)}
	if addr.IsValid() {
		m.Address = netip.AddrPortFrom(addr.Unmap(), s.Port)
	}
	switch s.Status {
	case serf.StatusAlive, serf.StatusLeaving:
		m.Status = Alive
	case serf.StatusLeft:
		m.Status = Left
	default:
		m.Status = Failed
	}
	return m
}
