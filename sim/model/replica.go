package model

import (
	"bytes"
	"fmt"
	"hash/maphash"
	"maps"
	"slices"
	"time"

	"shoal/consensus/shardmap"
	"shoal/consensus/store"
)

// replica is one peer's replica of a shard: a log, and the state that results from its committed entries. A shard's replicas form a raft group,
// modelled at the level of entries. The model has terms, votes, appends, acknowledgements, snapshots and membership changes, but no heartbeats (see
// checkHeartbeats).
type replica struct {
	model *Model
	shard *shard
	node  *node
	id    uint64
	gone  bool // its disk was wiped, or it was removed from the group

	// On disk.
	term, vote uint64
	base       uint64 // index and term of the last compacted entry
	baseTerm   uint64
	log        []*entry // log[i] has the index base+1+i
	synced     uint64   // the last index that survives a power failure
	members    shardmap.Members
	removed    map[uint64]bool // replicas that were removed from the group
	applied    uint64
	digest     uint64 // of everything applied, in order
	state      *store.Store

	// In memory.
	role        role
	commit      uint64
	votes       map[uint64]bool
	progress    map[uint64]*progress
	waiting     map[uint64]*waiter // by index: the requests that wait for an entry's result
	electing    bool               // its election or check-quorum timer is running
	ticking     bool
	transferred bool   // its campaign is a leadership transfer
	seen        uint64 // the applied index at the last convergence check; looks counts the checks since it changed
	looks       int
	changing    bool    // the next step of a membership change is scheduled
	leads       bool    // it has applied everything from before its term, and works as the leader
	turns       *leader // of a data shard
	meta        *meta   // of the meta shard
}

type role int

const (
	follower role = iota
	candidate
	leading
)

// entry is one entry of a log. Replicas share it.
type entry struct {
	term    uint64
	tx      *store.Transaction // as decoded from the log; nil in the first entry of a term
	size    int                // of the transaction on disk, in bytes
	members *shardmap.Members  // of a membership change: the new members
	removed uint64             // of a membership change: the removed replica
	logged  time.Duration      // when a leader appended it
}

// progress is what a leader knows of another replica.
type progress struct {
	match, next uint64
	commit      uint64 // the commit index that it has acknowledged
	sent        time.Duration
	message     uint64 // the sequence number of the newest message
	inflight    bool   // that message is not acknowledged yet
}

// waiter is a request whose entry is not applied yet.
type waiter struct {
	term uint64
	done func(store.Result, error)
}

// storeLimits keep the history short: by default, each of hundreds of shards would keep 32 MiB. Nothing in the model reads further back.
var storeLimits = store.Limits{Bytes: 256 << 10, Requests: 4096}

// keepEntries is how many applied entries a log keeps for lagging replicas. A replica that lags further gets a snapshot.
const keepEntries = 512

// keepBytes bounds the size of the applied entries that a log keeps.
const keepBytes = 1 << 20

func (m *Model) newReplica(s *shard, n *node, id uint64) *replica {
	r := &replica{
		model: m, shard: s, node: n, id: id, removed: map[uint64]bool{}, state: store.New(s.number, storeLimits), waiting: map[uint64]*waiter{},
	}
	s.replicas = append(s.replicas, r)
	n.replicas = append(n.replicas, r)
	return r
}

func (s *shard) replica(id uint64) *replica {
	for _, r := range s.replicas {
		if r.id == id && !r.gone {
			return r
		}
	}
	return nil
}

// on returns a node's replica of the shard, or nil.
func (s *shard) on(n *node) *replica {
	for _, r := range n.replicas {
		if r.shard == s && !r.gone {
			return r
		}
	}
	return nil
}

// last returns the index of the last entry.
func (r *replica) last() uint64 { return r.base + uint64(len(r.log)) }

// termAt returns the term of an entry that the replica has.
func (r *replica) termAt(index uint64) uint64 {
	if index <= r.base {
		return r.baseTerm
	}
	return r.log[index-r.base-1].term
}

// newer reports whether the log is more up to date, by raft's rule, than one that ends at the given term and index.
func (r *replica) newer(term, index uint64) bool {
	return r.termAt(r.last()) > term || r.termAt(r.last()) == term && r.last() > index
}

func (r *replica) voter() bool { return r.members.Voters[r.id] != "" }

// add appends an entry to the log, and returns its index.
func (r *replica) add(e *entry) uint64 {
	r.log = append(r.log, e)
	return r.last()
}

// sync makes the log durable, and then calls then. Callers append nothing while the disk is full.
func (r *replica) sync(then func()) {
	last := r.last()
	r.after(r.node.syncDelay(), "sync", func() {
		if r.gone {
			return
		}
		r.synced = max(r.synced, min(last, r.last()))
		then()
	})
}

// crash keeps what survives a power failure: the synced log, and the state, which a replay of the log would rebuild.
func (r *replica) crash() {
	r.resign()
	r.role, r.votes, r.electing, r.ticking, r.changing = follower, nil, false, false, false
	r.log = r.log[:max(r.synced, r.applied)-r.base]
	r.commit = r.applied
}

// commitTo advances the commit index, and applies the committed entries that are durable.
func (r *replica) commitTo(commit uint64) {
	r.commit = max(r.commit, min(commit, r.last()))
	for r.applied < min(r.commit, r.synced) && !r.gone {
		r.apply(r.log[r.applied-r.base])
	}
	r.compact()
}

// apply applies the next entry.
func (r *replica) apply(e *entry) {
	r.applied++
	index := r.applied
	var result store.Result
	var events []store.Event
	switch {
	case e.tx != nil:
		result, events = r.state.Apply(*e.tx)
		r.chain(index, result, events)
		r.node.observe(result.Revision)
		if r.model.cfg.bug == bugReplicaDrifts && r.id == 2 && index%50 == 0 {
			r.digest++
		}
	case e.members != nil:
		r.applyMembership(e)
		r.chain(index, result, nil)
	default:
		r.chain(index, result, nil)
	}
	r.model.onApply(r, e, events)
	if w := r.waiting[index]; w != nil {
		delete(r.waiting, index)
		if w.term == e.term {
			w.done(result, nil)
		} else {
			w.done(result, errSuperseded)
		}
	}
	if e.members != nil && !isMember(r.members, r.id) {
		r.leave()
	}
	if r.role == leading && e.term == r.term && !r.leads {
		r.startLeading()
	}
}

// digestSeed differs between processes. Digests are only compared with each other, and never enter the trace.
var digestSeed = maphash.MakeSeed()

// chain adds an entry's effects to the running digest.
func (r *replica) chain(index uint64, result store.Result, events []store.Event) {
	b := fmt.Appendf(r.model.scratch[:0], "%d %d %t %d %d", r.digest, index, result.OK, result.Revision, len(result.Failed))
	b = store.AppendEvents(b, events)
	r.digest, r.model.scratch = maphash.Bytes(digestSeed, b), b
}

// compact drops old applied entries from the log.
func (r *replica) compact() {
	cut := r.base
	if r.applied >= r.base+2*keepEntries {
		cut = r.applied - keepEntries
	}
	if r.applied%64 == 0 {
		cut = max(cut, r.oldestWithin(keepBytes))
	}
	if cut == r.base {
		return
	}
	r.baseTerm = r.termAt(cut)
	r.log = slices.Clone(r.log[cut-r.base:])
	r.base = cut
}

// oldestWithin returns the index before the oldest applied entry that is within limit bytes of the last applied entry.
func (r *replica) oldestWithin(limit int) uint64 {
	size, index := 0, r.applied
	for index > r.base && size <= limit {
		size += r.log[index-r.base-1].size
		index--
	}
	return index
}

// snapshot is a replica's whole state, as it is sent to another replica.
type snapshot struct {
	index, term, digest uint64
	data                []byte
	members             shardmap.Members
	removed             map[uint64]bool
}

func (r *replica) snapshot() snapshot {
	var data bytes.Buffer
	if err := r.state.View().WriteSnapshot(&data); err != nil {
		panic(err) // writes to a bytes.Buffer do not fail
	}
	return snapshot{r.applied, r.termAt(r.applied), r.digest, data.Bytes(), cloneMembers(r.members), maps.Clone(r.removed)}
}

// restore replaces the log and the state with a snapshot.
func (r *replica) restore(s snapshot) {
	state, err := store.ReadSnapshot(bytes.NewReader(s.data), r.shard.number, storeLimits)
	if err != nil {
		r.model.violate(checkerReplicas, "a snapshot of shard %d cannot be read: %v", r.shard.number, err)
		return
	}
	r.state, r.members, r.removed, r.digest = state, cloneMembers(s.members), maps.Clone(s.removed), s.digest
	r.base, r.baseTerm, r.log = s.index, s.term, nil
	r.applied, r.commit, r.synced = s.index, s.index, s.index
	r.node.observe(state.View().Revision())
	r.model.tracef("shard %d: the replica on %s starts from a snapshot at %d", r.shard.number, r.node.name, s.index)
}

func cloneMembers(m shardmap.Members) shardmap.Members {
	return shardmap.Members{Voters: maps.Clone(m.Voters), NonVoters: maps.Clone(m.NonVoters)}
}
