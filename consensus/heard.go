package consensus

import (
	"sync"

	"shoal/consensus/store"
)

// heard holds, for each shard, the highest revision that this host's watches have received from another peer. Code that is woken by a watch
// and then reads must see the change that woke it, because no second event will come. But a Local read may go to a different replica, which
// lags.
type heard struct {
	mu      sync.RWMutex
	ofShard map[uint64]word
}

// word is a revision that a peer's replica has reached. Every replica has reached the zero word.
type word struct {
	peer string
	at   store.Revision
}

func (h *heard) note(shard uint64, w word) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.ofShard == nil {
		h.ofShard = map[uint64]word{}
	}
	if w.at > h.ofShard[shard].at {
		h.ofShard[shard] = w
	}
}

// floor returns the revision that a read starting now must reach, and a peer that has it. A linearizable read needs no floor.
func (h *heard) floor(shard uint64, level ReadLevel) word {
	if level != Local {
		return word{}
	}
	h.mu.RLock()
	defer h.mu.RUnlock()
	return h.ofShard[shard]
}

// forget drops a floor that its peer failed to serve. Local reads must work without that peer, and only the first one should wait for it.
func (h *heard) forget(shard uint64, w word) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.ofShard[shard] == w {
		delete(h.ofShard, shard)
	}
}
