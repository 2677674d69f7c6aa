package membership

import (
	"context"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"sync"
)

// Table holds members that do not come from this peer's gossip alone. It is read as a Membership is. The zero value is empty.
type Table struct{ table }

// Subscribe is Membership.Subscribe.
func (t *Table) Subscribe(ctx context.Context) <-chan Event { return t.subscribe(ctx, nil) }

// Set adds or updates a member.
func (t *Table) Set(member Member) {
	t.mu.Lock()
	defer t.mu.Unlock()
	kind := EventUpdated
	if t.members[member.PeerID].Status != member.Status {
		kind = map[Status]EventKind{Alive: EventJoined, Failed: EventFailed, Left: EventLeft}[member.Status]
	}
	t.put(kind, member)
}

// Delete forgets a member. Subscribers see it leave.
func (t *Table) Delete(peerID string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if member, known := t.members[peerID]; known {
		member.Status = Left
		t.put(EventLeft, member)
		delete(t.members, peerID)
		t.sorted, t.alive = nil, nil
	}
}

// table holds the members, and tells subscribers of changes.
type table struct {
	mu          sync.Mutex
	members     map[string]Member
	sorted      []Member // what Members answers, and
	alive       []string // what Alive does, until members change
	subscribers map[*subscriber]struct{}
}

// Members lists every known peer, this one included, sorted by peer ID. Loops ask for it several times a second, so all callers get the same
// list, and may not change it.
func (m *table) Members() []Member {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.sorted == nil {
		m.sorted = slices.Clip(slices.SortedFunc(maps.Values(m.members), func(a, b Member) int { return strings.Compare(a.PeerID, b.PeerID) }))
	}
	return m.sorted
}

// Alive lists the IDs of the peers believed alive, this one included, sorted. It is asked for with every request that goes to another peer,
// so all callers get the same list, and may not change it.
func (m *table) Alive() []string {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.alive == nil {
		for id, member := range m.members {
			if member.Status == Alive {
				m.alive = append(m.alive, id)
			}
		}
		slices.Sort(m.alive)
		m.alive = slices.Clip(m.alive) // who appends gets another array
	}
	return m.alive
}

// IsAlive reports whether a peer is believed to be there.
func (m *table) IsAlive(peerID string) bool {
	member, _ := m.Member(peerID)
	return member.Status == Alive
}

// Member is what is known of a peer.
func (m *table) Member(peerID string) (Member, bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	member, ok := m.members[peerID]
	return member, ok
}

// Named is the member with a node's name. A peer that rejoins leaves its old member behind for a day: the live member counts.
func (m *table) Named(name string) (found Member, ok bool) {
	for _, member := range m.Members() {
		if member.Name == name && (!ok || member.Status == Alive) {
			found, ok = member, true
		}
	}
	return found, ok
}

// Address tells where a peer is reached. It also answers for failed peers, with their last known address.
func (m *table) Address(peerID string) (netip.AddrPort, bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	member, ok := m.members[peerID]
	return member.Address, ok && member.Address.IsValid()
}

func (m *table) subscribe(ctx context.Context, done <-chan struct{}) <-chan Event {
	s := &subscriber{wake: make(chan struct{}, 1)}
	m.mu.Lock()
	for _, member := range m.members {
		if member.Status == Alive {
			s.push(Event{Kind: EventJoined, Member: member})
		}
	}
	if m.subscribers == nil {
		m.subscribers = map[*subscriber]struct{}{}
	}
	m.subscribers[s] = struct{}{}
	m.mu.Unlock()

	out := make(chan Event)
	go func() {
		defer close(out)
		defer func() {
			m.mu.Lock()
			delete(m.subscribers, s)
			m.mu.Unlock()
		}()
		s.pump(ctx, done, out)
	}()
	return out
}

// put stores a member, and tells the subscribers if that is news. The caller holds the lock.
func (m *table) put(kind EventKind, member Member) {
	if before, known := m.members[member.PeerID]; known && before == member {
		return
	}
	if m.members == nil {
		m.members = map[string]Member{}
	}
	m.members[member.PeerID], m.sorted, m.alive = member, nil, nil
	for s := range m.subscribers {
		s.push(Event{Kind: kind, Member: member})
	}
}

// subscriber is an unbounded queue between gossip, which must not wait, and one reader.
type subscriber struct {
	mu    sync.Mutex
	queue []Event
	wake  chan struct{}
}

func (s *subscriber) push(e Event) {
	s.mu.Lock()
	s.queue = append(s.queue, e)
	s.mu.Unlock()
	select {
	case s.wake <- struct{}{}:
	default:
	}
}

func (s *subscriber) pump(ctx context.Context, done <-chan struct{}, out chan<- Event) {
	for {
		s.mu.Lock()
		batch := s.queue
		s.queue = nil
		s.mu.Unlock()
		for _, e := range batch {
			select {
			case out <- e:
			case <-ctx.Done():
				return
			case <-done:
				return
			}
		}
		select {
		case <-s.wake:
		case <-ctx.Done():
			return
		case <-done:
			return
		}
	}
}
