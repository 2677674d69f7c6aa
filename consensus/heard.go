package consensus

import (
	"sync"

	"shoal/consensus/store"
)

// heard is the furthest that this host's watches have been told of each shard by other peers. Whoever is woken by a watch and then reads
// must find what woke it: no second event would come. But a Local read may go to another copy, which is behind.
type heard struct {
	mu      sync.RWMutex
	ofShard map[uint64]word
}

// word is a revision that a peer's copy has reached. The zero word is one that every copy has.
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

// floor is what a read that begins now has to show. A linearizable one does so by itself.
func (h *heard) floor(shard uint64, level ReadLevel) word {
	if level != Local {
		return word{}
	}
	h.mu.RLock()
	defer h.mu.RUnlock()
	return h.ofShard[shard]
}

// forget is for a peer that does not stand by its word: Local reads are answered also without it, and only the first waits for it.
func (h *heard) forget(shard uint64, w word) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.ofShard[shard] == w {
		delete(h.ofShard, shard)
	}
}
