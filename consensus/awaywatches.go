package consensus

import (
	"context"
	"sync"
)

// awayWatches are this host's watches that read from other peers because no local replica is ready. They move to the local replica once it
// is ready. Otherwise a peer that has joined would keep receiving, for as long as it runs, events that its own replicas already have.
type awayWatches struct {
	mu      sync.Mutex
	ofShard map[uint64]map[*remoteWatch]struct{}
}

// callHome stops the shard's remote watches, which then reopen on the local replica.
func (a *awayWatches) callHome(shard uint64) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for watch := range a.ofShard[shard] {
		watch.Stop()
	}
	delete(a.ofShard, shard)
}

func (a *awayWatches) forget(shard uint64, watch *remoteWatch) {
	a.mu.Lock()
	defer a.mu.Unlock()
	delete(a.ofShard[shard], watch)
	if len(a.ofShard[shard]) == 0 {
		delete(a.ofShard, shard)
	}
}

// awaitHome stops the remote watch once a local replica of the shard becomes ready. A watch that left a ready replica, for example because
// that replica is cut off, stays remote.
func (s *replicas) awaitHome(shard uint64, watch *remoteWatch) {
	if s.ready(shard) {
		return
	}
	s.away.mu.Lock()
	defer s.away.mu.Unlock()
	if s.ready(shard) { // became ready meanwhile, and callHome may have run already
		watch.Stop()
		return
	}
	if s.away.ofShard == nil {
		s.away.ofShard = map[uint64]map[*remoteWatch]struct{}{}
	}
	if s.away.ofShard[shard] == nil {
		s.away.ofShard[shard] = map[*remoteWatch]struct{}{}
	}
	s.away.ofShard[shard][watch] = struct{}{}
	context.AfterFunc(watch.stream.Context(), func() { s.away.forget(shard, watch) })
}

// ready reports whether a local replica of the shard is ready to serve reads.
func (s *replicas) ready(shard uint64) bool {
	r, here := s.get(shard)
	return here && r.ready.Load()
}
