package stream

import (
	"context"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"shoal/consensus"
	"shoal/consensus/store"
	"shoal/internal/sleep"
	"shoal/peer/state/feed"
)

// hub follows the topics that guests have subscribed to. A server has one only while it has guests.
type hub struct {
	*Server
	ctx      context.Context
	stop     context.CancelFunc
	isolated atomic.Bool
	reads    quorumReads

	// mu guards the tables, their subscriptions, and what the sessions have to send.
	mu     sync.Mutex
	topics map[topicID]*followed
}

// followed is a table with the feed that fills it.
type followed struct {
	*table
	feed    *feed.Feed // nil for the roster and for names
	changed signal
}

// signal wakes all who wait for the next change. Its owner's lock guards it.
type signal struct{ next chan struct{} }

func (s *signal) wait() <-chan struct{} {
	if s.next == nil {
		s.next = make(chan struct{})
	}
	return s.next
}

func (s *signal) fire() {
	if s.next != nil {
		close(s.next)
		s.next = nil
	}
}

// await calls holds with mu locked after each change, until it returns true. It fails only if ctx is canceled.
func await(ctx context.Context, mu *sync.Mutex, changed *signal, holds func() bool) error {
	for {
		mu.Lock()
		if holds() {
			mu.Unlock()
			return nil
		}
		next := changed.wait()
		mu.Unlock()
		select {
		case <-next:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

func newHub(ctx context.Context, s *Server) *hub {
	h := &hub{Server: s, topics: map[topicID]*followed{}}
	h.ctx, h.stop = context.WithCancel(ctx)
	s.running.Go(h.checkQuorum)
	return h
}

// follow starts a topic if necessary, and returns it once it is listed. It fails only if ctx is canceled.
func (h *hub) follow(ctx context.Context, id topicID) (*followed, error) {
	for changed := h.Host.ShardsChanged(); !slices.Contains(h.Host.Shards(), uint64(id.Shard)); changed = h.Host.ShardsChanged() {
		select {
		case <-changed: // the guest may have heard of the shard from another feeder
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
	h.mu.Lock()
	t := h.topics[id]
	if t == nil {
		t = &followed{table: newTable(id)}
		h.topics[id] = t
		h.start(t)
	}
	h.mu.Unlock()
	return t, await(ctx, &h.mu, &t.changed, func() bool { return t.listed })
}

func (h *hub) start(t *followed) {
	switch k := t.id.kind(); {
	case k.names:
		t.listed = true
		h.running.Go(func() { h.followNames(t) })
	case k.read == nil:
		h.running.Go(func() { h.followRoster(t) })
	default:
		t.feed = &feed.Feed{
			Host: h.Host, Shard: uint64(t.id.Shard), Prefix: k.prefix, Log: h.Log,
			Filter: feed.Filter{Key: k.covers, Read: func(kv store.KV) (feed.Object, error) {
				v, err := k.read(kv.Value)
				return newEntry(strings.TrimPrefix(kv.Key, k.prefix), v, kv), err
			}},
			Apply: func(changes []feed.Change, upTo store.Revision) { h.apply(t, changes, upTo) },
		}
		h.running.Go(func() { _ = t.feed.Run(h.ctx) }) // it retries until ctx ends
	}
}

func (h *hub) apply(t *followed, changes []feed.Change, upTo store.Revision) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, c := range changes {
		e, _ := c.Object.(*entry)
		if c.Gone {
			e = nil
		}
		t.set(strings.TrimPrefix(c.Key, t.id.kind().prefix), e)
	}
	t.listed, t.revision = true, max(t.revision, upTo)
	t.changed.fire()
}

func (h *hub) followRoster(t *followed) {
	select {
	case <-h.Roster.Known():
	case <-h.ctx.Done():
		return
	}
	change := func(peerID string) feed.Change {
		m, found := h.Roster.Member(peerID)
		return feed.Change{Key: peerID, Object: newEntry(peerID, visible{shared: encodeMember(m)}, store.KV{}), Gone: !found}
	}
	events := h.Roster.Subscribe(h.ctx)
	var all []feed.Change
	for _, m := range h.Roster.Members() {
		all = append(all, change(m.PeerID))
	}
	h.apply(t, all, 0)
	for event := range events {
		h.apply(t, []feed.Change{change(event.Member.PeerID)}, 0)
	}
}

// followNames misses what changes while its watch is opened again. The node agent's periodic refresh finds that, as on a full peer.
func (h *hub) followNames(t *followed) {
	prefix := t.id.kind().prefix
	options := consensus.WatchOptions{Prefix: prefix, Stay: true, Filter: consensus.Filter{NoValue: true, NoPrev: true}}
	for ; h.ctx.Err() == nil; _ = sleep.For(h.ctx, feed.Retry) {
		watch, err := h.Host.Watch(h.ctx, uint64(t.id.Shard), options)
		if err != nil {
			continue
		}
		for events := range watch.Events() {
			h.mu.Lock()
			pods := h.topics[topicID{Shard: t.id.Shard, Kind: kindPods}]
			for _, event := range events {
				for s := range t.subscribers {
					if pods != nil && pods.mounts(s.node, event.Key) {
						s.pending[strings.TrimPrefix(event.Key, prefix)] = 0
						s.due(s)
					}
				}
			}
			h.mu.Unlock()
		}
	}
}

// catchUp waits until the table has caught up with a read of its shard. A local read that is below atLeast is replaced by a linearizable one. atLeast
// comes from a guest, so it is never passed to the store.
func (h *hub) catchUp(ctx context.Context, t *followed, level consensus.ReadLevel, atLeast store.Revision) error {
	if t.feed == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, quorumTimeout)
	defer cancel()
	var at store.Revision
	var err error
	if level == consensus.Local {
		_, _, at, err = h.Host.Get(ctx, t.feed.Shard, t.feed.Prefix, level)
	}
	if level != consensus.Local || err != nil || at < atLeast {
		at, err = h.confirmedRevision(ctx, t.feed.Shard)
	}
	if err != nil {
		return err
	}
	t.feed.Mark(at)
	return await(ctx, &h.mu, &t.changed, func() bool { return t.revision >= at })
}
