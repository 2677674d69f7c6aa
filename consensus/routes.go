package consensus

import (
	"hash/crc32"
	"maps"
	"slices"
	"sync"
	"time"

	"shoal/consensus/shardmap"
)

// routes tracks which peers to ask about a shard, from the cached assignments and from hints in responses.
type routes struct {
	cfg   Config
	begun time.Time

	mu          sync.Mutex
	assignments map[uint64]shardmap.Assignment
	complete    bool
	leaders     map[uint64]string
	// rumours are assignments from other peers that are newer than the cached ones. They are used only for routing.
	rumours map[uint64]shardmap.Assignment
	// grown is broadcast when a new shard becomes known.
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

// suggest takes a newer assignment from another peer. Once the assignments have been read from the meta shard, it is kept only as a rumour.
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

// unhintPeer drops all hints that name the peer as a leader.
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

// Besides a shard's known holders, a peer asks strangersAsked other peers, and rotates to the next ones every strangersFor. If it asked
// all, a shard without quorum would make every peer connect to every other.
const (
	strangersAsked = 3
	strangersFor   = 10 * time.Second
)

// candidates lists the other peers to ask about a shard, best first: its leader, its live holders, a few other live peers, which may have a
// newer assignment, and its holders that appear dead.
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
	first := slices.Index(alive, r.cfg.PeerID) + 1 // differs between peers
	most := len(list) + 1
	if !r.cfg.overloaded() { // each further peer costs a TLS handshake
		first += strangersAsked * int(time.Since(r.begun)/strangersFor)
		most = len(list) + strangersAsked
	}
	if len(holders) == 0 { // ask all peers, until one returns an assignment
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

// sources returns the candidates for a watch. For the meta shard, the first is a live voter chosen by this peer's ID: every host has forty
// watches on that shard, which would otherwise all load the leader, and all move at once when it fails. For data shards the leader stays
// first: their leaders are spread over many hosts, and nodes wait for their decisions, which reach a follower later.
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
