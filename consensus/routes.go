package consensus

import (
	"hash/crc32"
	"maps"
	"slices"
	"sync"
	"time"

	"shoal/consensus/shardmap"
)

// routes knows which peers to ask about a shard: from the assignments, as they were
// last read, and from hints that answers carry.
type routes struct {
	cfg   Config
	begun time.Time

	mu          sync.Mutex
	assignments map[uint64]shardmap.Assignment
	complete    bool
	leaders     map[uint64]string
	// rumours are assignments that others have called newer than those that were read. They only say whom to ask.
	rumours map[uint64]shardmap.Assignment
	// grown tells of shards that were not known before.
	grown signal
}

func newRoutes(cfg Config) *routes {
	return &routes{
		cfg:         cfg,
		begun:       time.Now(),
		assignments: map[uint64]shardmap.Assignment{},
		leaders:     map[uint64]string{},
		rumours:     map[uint64]shardmap.Assignment{},
	}
}

func (r *routes) assign(a shardmap.Assignment) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if _, known := r.assignments[a.Shard]; !known {
		defer r.grown.broadcast()
	}
	r.assignments[a.Shard] = a
	delete(r.rumours, a.Shard)
}

// suggest takes a newer assignment from another peer: as a rumour, if there is one that was read from the meta shard.
func (r *routes) suggest(a shardmap.Assignment) {
	r.mu.Lock()
	defer r.mu.Unlock()
	switch old, known := r.assignments[a.Shard]; {
	case known && old.Next >= a.Next:
	case r.complete:
		if known && r.rumours[a.Shard].Next < a.Next {
			r.rumours[a.Shard] = a
		}
	default:
		if !known {
			defer r.grown.broadcast()
		}
		r.assignments[a.Shard] = a
	}
}

func (r *routes) setLoaded() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.complete = true
}

// loaded reports whether all assignments were read from the meta shard once.
func (r *routes) loaded() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.complete
}

func (r *routes) assignment(shard uint64) (shardmap.Assignment, bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	a, ok := r.assignments[shard]
	return a, ok
}

func (r *routes) knows(shard uint64) bool {
	_, ok := r.assignment(shard)
	return ok
}

func (r *routes) all() []shardmap.Assignment {
	r.mu.Lock()
	defer r.mu.Unlock()
	all := make([]shardmap.Assignment, 0, len(r.assignments))
	for _, a := range r.assignments {
		all = append(all, a)
	}
	slices.SortFunc(all, func(a, b shardmap.Assignment) int { return int(a.Shard) - int(b.Shard) })
	return all
}

func (r *routes) hint(shard uint64, leader string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if leader != "" {
		r.leaders[shard] = leader
	}
}

func (r *routes) unhint(shard uint64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.leaders, shard)
}

// unhintPeer forgets all that the peer was said to lead.
func (r *routes) unhintPeer(peer string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	maps.DeleteFunc(r.leaders, func(_ uint64, leader string) bool { return leader == peer })
}

func (r *routes) leader(shard uint64) string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.leaders[shard]
}

// A peer asks so many others that are not known to hold a shard, and the next ones after so long. If it asked all, a shard without a majority
// would have every peer connect to every other.
const (
	strangersAsked = 3
	strangersFor   = 10 * time.Second
)

// candidates lists the other peers to ask about a shard, best first: its leader, those that are assigned to it and alive, some others that are
// alive (they may know more than we), those that are assigned and look dead.
func (r *routes) candidates(shard uint64) []string {
	alive := r.cfg.Peers()
	r.mu.Lock()
	leader, holders := r.leaders[shard], slices.Concat(r.assignments[shard].Replicas, r.rumours[shard].Replicas)
	r.mu.Unlock()
	list := make([]string, 0, len(holders)+strangersAsked+1)
	listed := map[string]bool{"": true, r.cfg.PeerID: true}
	add := func(peer string) {
		if !listed[peer] {
			list, listed[peer] = append(list, peer), true
		}
	}
	add(leader)
	for _, replica := range holders {
		if slices.Contains(alive, replica.Peer) {
			add(replica.Peer)
		}
	}
	first := slices.Index(alive, r.cfg.PeerID) + 1 + strangersAsked*int(time.Since(r.begun)/strangersFor) // each peer has others
	most := len(list) + strangersAsked
	if len(holders) == 0 { // until the first that knows any
		most = len(list) + len(alive)
	}
	for i := 0; i < len(alive) && len(list) < most; i++ {
		add(alive[(first+i)%len(alive)])
	}
	for _, replica := range holders {
		add(replica.Peer)
	}
	return list
}

// sources are the candidates for a watch. Those of the meta shard begin with the one of its living voters that this peer's ID picks: every host
// has forty watches there, which would all be at the leader, and all move at once when it is lost. Data shards have their leaders on many
// hosts, and nodes wait for what these decide: a follower hears it later.
func (r *routes) sources(shard uint64) []string {
	list := r.candidates(shard)
	if shard != MetaShard {
		return list
	}
	assigned, _ := r.assignment(shard)
	alive := r.cfg.Peers()
	var voters []string
	for _, replica := range assigned.Replicas {
		if replica.Voter && replica.Peer != r.cfg.PeerID && slices.Contains(alive, replica.Peer) {
			voters = append(voters, replica.Peer)
		}
	}
	if len(voters) == 0 {
		return list
	}
	own := voters[crc32.ChecksumIEEE([]byte(r.cfg.PeerID))%uint32(len(voters))]
	return slices.Insert(slices.DeleteFunc(list, func(peer string) bool { return peer == own }), 0, own)
}
