package model

import (
	"errors"
	"maps"
	"slices"
	"time"

	"shoal/consensus/shardmap"
	"shoal/consensus/store"
)

// Timings of consensus. After electionTimeout, a follower without a leader campaigns, and a leader without a quorum steps down. After resendTimeout,
// an unacknowledged message is sent again.
const (
	electionTimeout  = 500 * time.Millisecond
	resendTimeout    = 250 * time.Millisecond
	tickInterval     = 100 * time.Millisecond
	maxAppendEntries = 128
)

var (
	errNoLeader   = errors.New("the shard has no leader that can be reached")
	errSuperseded = errors.New("another leader's entry has taken its place")
	errUnknown    = errors.New("no response: the outcome is unknown")
	errDiskFull   = errors.New("the leader's disk is full")
)

// checkHeartbeats re-evaluates every shard after connectivity has changed. It replaces heartbeat messages: a voter that cannot hear its leader starts
// an election after a timeout, and a leader without a quorum steps down.
func (m *Model) checkHeartbeats() {
	for _, s := range m.shards {
		s.checkHeartbeats()
	}
}

func (s *shard) checkHeartbeats() {
	for _, r := range s.replicas {
		switch {
		case r.gone || !r.node.active():
		case r.role == leading:
			r.checkQuorum()
			r.tick()
		default:
			r.waitForElection()
		}
	}
	s.updateLeader()
}

// updateLeader determines the shard's effective leader: the working leader with the highest term that reaches a quorum.
func (s *shard) updateLeader() {
	var best *replica
	for _, r := range s.replicas {
		if r.leads && !r.gone && r.node.active() && r.hasQuorum() && (best == nil || r.term > best.term) {
			best = r
		}
	}
	m := s.model
	switch {
	case best == nil:
		if s.leader != nil {
			m.emit(Event{Kind: EventLeaderless, Shard: s.number, Node: s.leader.name})
		}
		s.leader, s.leads = nil, nil
	case s.leads != best || s.term != best.term:
		s.leader, s.leads, s.term = best.node, best, best.term
		m.tracef("shard %d is led by %s in term %d", s.number, best.node.name, best.term)
		m.emit(Event{Kind: EventLeads, Shard: s.number, Node: best.node.name})
		best.reconfigure() // the assignment may have changed while there was no quorum
	}
}

// hasQuorum reports whether the replica reaches most voters of its group, itself included.
func (r *replica) hasQuorum() bool {
	if r.node.disk.stalled {
		return false
	}
	reached := 0
	for id := range r.members.Voters {
		if other := r.shard.replica(id); other != nil && r.model.reaches(r.node, other.node) && r.model.hears(other.node, r.node) {
			reached++
		}
	}
	return reached > len(r.members.Voters)/2
}

// hearsLeader reports whether the replica would receive heartbeats from a leader of its group.
func (r *replica) hearsLeader() bool {
	for _, other := range r.shard.replicas {
		if other != r && other.role == leading && !other.gone && other.term >= r.term && r.model.hears(other.node, r.node) &&
			isMember(other.members, r.id) {
			return true
		}
	}
	return false
}

// checkQuorum makes a leader step down after an election timeout without a quorum.
func (r *replica) checkQuorum() {
	if r.electing || r.hasQuorum() {
		return
	}
	r.electing = true
	term := r.term
	r.after(r.model.between(electionTimeout, 2*electionTimeout), "check quorum", func() {
		r.electing = false
		if r.role == leading && r.term == term && !r.gone && !r.hasQuorum() {
			r.model.tracef("shard %d: %s loses quorum and steps down", r.shard.number, r.node.name)
			r.stepDown(r.term)
			return
		}
		r.startTimer()
	})
}

// waitForElection starts the election timer of a voter that hears no leader.
func (r *replica) waitForElection() {
	if r.electing || !r.voter() || r.role == leading || r.hearsLeader() {
		return
	}
	r.electing = true
	r.after(r.model.between(electionTimeout, 2*electionTimeout), "election", func() {
		r.electing = false
		if r.role != leading && !r.gone {
			r.campaign()
			return
		}
		r.startTimer()
	})
}

// startTimer starts the timer for the replica's current role, which may have changed while the previous timer ran.
func (r *replica) startTimer() {
	switch {
	case r.gone:
	case r.role == leading:
		r.checkQuorum()
	default:
		r.waitForElection()
	}
}

// campaign requests votes if a quorum would grant them, and otherwise waits again. This is PreVote: no replica raises the term in vain.
func (r *replica) campaign() {
	if r.role == leading || !r.voter() || r.hearsLeader() {
		return
	}
	would := 0
	for _, id := range sortedKeys(r.members.Voters) {
		other := r.shard.replica(id)
		if other == r || other != nil && r.model.reaches(r.node, other.node) && !other.hearsLeader() && other.role != leading &&
			(!other.newer(r.termAt(r.last()), r.last()) || r.model.cfg.bug == bugTwoVotes) {
			would++
		}
	}
	if would <= len(r.members.Voters)/2 {
		r.waitForElection()
		return
	}
	r.role, r.term, r.vote, r.votes = candidate, r.term+1, r.id, map[uint64]bool{r.id: true}
	term, lastTerm, last := r.term, r.termAt(r.last()), r.last()
	for _, id := range sortedKeys(r.members.Voters) {
		if other := r.shard.replica(id); other != nil && other != r {
			r.send(other, "request vote", func() { other.onVote(r, term, lastTerm, last) })
		}
	}
	r.tallyVotes()
	r.waitForElection() // in case this election fails
}

// onVote handles a candidate's vote request.
func (r *replica) onVote(from *replica, term, lastTerm, last uint64) {
	if r.gone || term < r.term || r.hearsLeader() && r.model.cfg.bug != bugTwoVotes {
		return
	}
	if term > r.term {
		r.stepDown(term)
	}
	if (r.vote != 0 && r.vote != from.id || r.newer(lastTerm, last)) && r.model.cfg.bug != bugTwoVotes {
		return
	}
	r.vote = from.id
	r.sync(func() {
		r.send(from, "vote", func() {
			if from.role == candidate && from.term == term && !from.gone {
				from.votes[r.id] = true
				from.tallyVotes()
			}
		})
	})
}

// tallyVotes makes a candidate the leader once a quorum has voted for it. The first entry of its term commits all earlier entries.
func (r *replica) tallyVotes() {
	votes := 0
	for id := range r.members.Voters {
		if r.votes[id] {
			votes++
		}
	}
	if votes <= len(r.members.Voters)/2 {
		return
	}
	r.role, r.leads, r.progress = leading, false, map[uint64]*progress{}
	if !r.transferred {
		r.model.outcome.Elections++
	}
	r.transferred = false
	r.add(&entry{term: r.term})
	r.sync(r.advance)
	r.replicateAll()
}

// stepDown makes the replica a follower in a term.
func (r *replica) stepDown(term uint64) {
	if term > r.term {
		r.term, r.vote = term, 0
	}
	r.resign()
	r.role, r.votes = follower, nil
	r.waitForElection()
	r.shard.updateLeader()
}

// resign stops a leader's work.
func (r *replica) resign() {
	r.leads, r.turns, r.meta, r.progress = false, nil, nil, nil
	clear(r.waiting) // the waiting clients will retry
}

// propose appends an entry to the leader's log, and replicates it.
func (r *replica) propose(e *entry, done func(store.Result, error)) {
	if r.role != leading {
		done(store.Result{}, errNoLeader)
		return
	}
	if r.node.disk.full {
		done(store.Result{}, errDiskFull)
		return
	}
	e.term, e.logged = r.term, r.model.now
	index := r.add(e)
	r.waiting[index] = &waiter{r.term, done}
	r.sync(r.advance)
	r.replicateAll()
}

// others returns the IDs of the group's other members.
func (r *replica) others() []uint64 {
	ids := slices.Concat(sortedKeys(r.members.Voters), sortedKeys(r.members.NonVoters))
	return slices.DeleteFunc(ids, func(id uint64) bool { return id == r.id })
}

func (r *replica) replicateAll() {
	for _, id := range r.others() {
		r.replicate(id)
	}
}

// replicate sends another replica its missing entries, one message at a time.
func (r *replica) replicate(id uint64) {
	p := r.progress[id]
	if p == nil {
		p = &progress{next: r.last() + 1}
		if len(r.log) > 0 {
			p.next = r.last()
		}
		r.progress[id] = p
	}
	if p.inflight && r.model.now-p.sent < resendTimeout {
		return
	}
	other := r.shard.replica(id)
	if other == nil || !other.node.up {
		r.tick()
		return
	}
	// The commit index that is sent is this leader's applied index. So no follower is ahead of the leader, and reads and turns may trust its state.
	p.inflight, p.sent = true, r.model.now
	p.message++
	term, message := r.term, p.message
	if p.next <= r.base {
		s := r.snapshot()
		r.send(other, "snapshot", func() { other.onSnapshot(r, term, message, s) })
	} else {
		prev := p.next - 1
		prevTerm, commit := r.termAt(prev), r.applied
		entries := r.log[prev-r.base : min(uint64(len(r.log)), prev-r.base+maxAppendEntries)]
		r.send(other, "append", func() { other.onAppend(r, term, message, prev, prevTerm, entries, commit) })
	}
	r.tick()
}

// tick resends unacknowledged entries and the commit index, until all followers are up to date.
func (r *replica) tick() {
	if r.ticking || r.role != leading {
		return
	}
	r.ticking = true
	r.after(tickInterval, "beat", func() {
		r.ticking = false
		if r.gone || r.role != leading {
			return
		}
		for _, id := range r.others() {
			if p := r.progress[id]; p == nil || p.match < r.last() || p.commit < r.applied {
				r.replicate(id)
				r.tick()
			}
		}
	})
}

// acceptLeader reports whether a leader's message is valid for this term, and if so makes the replica a follower.
func (r *replica) acceptLeader(from *replica, term uint64) bool {
	switch {
	case r.gone:
		return false
	case term < r.term:
		later := r.term
		r.send(from, "later term", func() {
			if !from.gone && later > from.term {
				from.stepDown(later)
			}
		})
		return false
	case term > r.term || r.role != follower:
		r.stepDown(term)
	}
	return true
}

// onAppend handles a leader's append message.
func (r *replica) onAppend(from *replica, term, message, prev, prevTerm uint64, entries []*entry, commit uint64) {
	if !r.acceptLeader(from, term) {
		return
	}
	if prev > r.last() || prev > r.base && r.termAt(prev) != prevTerm {
		hint := min(r.last(), prev-1)
		r.send(from, "reject", func() { from.onReject(r.id, term, prev, hint) })
		return
	}
	if len(entries) > 0 && r.node.disk.full {
		return
	}
	for i, e := range entries {
		index := prev + 1 + uint64(i)
		if index <= r.base || index <= r.last() && r.termAt(index) == e.term {
			continue
		}
		if index <= r.last() {
			r.truncate(index)
		}
		r.add(e)
	}
	through := prev + uint64(len(entries))
	r.sync(func() {
		if r.term != term || r.last() < through {
			return
		}
		knows := min(commit, through)
		r.commitTo(knows)
		r.send(from, "ack", func() { from.onAck(r.id, term, message, through, knows) })
	})
}

// truncate drops the entries from index on, which conflict with a new leader's log.
func (r *replica) truncate(index uint64) {
	if index <= r.commit {
		r.model.violate(checkerReplicas, "shard %d: %s replaces the entry %d, though %d are committed", r.shard.number, r.node.name, index, r.commit)
		return
	}
	r.log = slices.Clone(r.log[:index-r.base-1])
	r.synced = min(r.synced, index-1)
}

func (r *replica) onSnapshot(from *replica, term, message uint64, s snapshot) {
	if !r.acceptLeader(from, term) {
		return
	}
	if s.index > r.commit {
		if r.node.disk.full {
			return
		}
		r.restore(s)
	}
	r.sync(func() {
		r.send(from, "ack", func() { from.onAck(r.id, term, message, s.index, s.index) })
	})
}

func (r *replica) onReject(id, term, prev, hint uint64) {
	p := r.progress[id]
	if r.gone || r.role != leading || r.term != term || p == nil || prev != p.next-1 {
		return
	}
	p.inflight, p.next = false, max(p.match, hint)+1
	r.replicate(id)
}

// onAck records a follower's match index and commit index. Only the response to the newest message allows the next message. If every duplicate did, a
// network that duplicates messages would multiply the messages in flight.
func (r *replica) onAck(id, term, message, match, commit uint64) {
	p := r.progress[id]
	if r.gone || r.role != leading || r.term != term || p == nil {
		return
	}
	if message == p.message {
		p.inflight = false
	}
	if match > p.match {
		p.match = match
	}
	p.next, p.commit = max(p.next, p.match+1), max(p.commit, commit)
	r.advance()
	if p.match < r.last() {
		r.replicate(id)
	}
}

// advance commits the entries that a quorum has, if the last of them is from this leader's term (raft, §5.4.2).
func (r *replica) advance() {
	if r.role != leading {
		return
	}
	var have []uint64
	for id := range r.members.Voters {
		switch p := r.progress[id]; {
		case id == r.id:
			have = append(have, r.synced)
		case p != nil:
			have = append(have, p.match)
		default:
			have = append(have, 0)
		}
	}
	slices.Sort(have)
	through := have[(len(have)-1)/2]
	if r.model.cfg.bug == bugCommitAlone {
		through = r.synced
	}
	if through > r.commit && r.termAt(through) == r.term {
		r.commit = through
	}
	if r.applied < r.commit {
		r.commitTo(r.commit)
		r.tick()
	}
}

// readIndex calls then once a quorum has confirmed this leader, which proves that its committed state is the newest (raft's ReadIndex). Without that
// confirmation, then is never called.
func (r *replica) readIndex(then func()) {
	term, said := r.term, map[uint64]bool{r.id: true}
	done := false
	check := func() {
		agreed := 0
		for id := range r.members.Voters {
			if said[id] {
				agreed++
			}
		}
		if !done && !r.gone && r.leads && r.term == term && (agreed > len(r.members.Voters)/2 || r.model.cfg.bug == bugStaleRead) {
			done = true
			then()
		}
	}
	for _, id := range r.others() {
		other := r.shard.replica(id)
		if other == nil {
			continue
		}
		r.send(other, "confirm", func() {
			if other.gone || other.term != term {
				return
			}
			other.send(r, "confirmed", func() {
				said[id] = true
				check()
			})
		})
	}
	check()
}

// startLeading starts a leader's work, once the leader has applied all entries of earlier terms.
func (r *replica) startLeading() {
	m := r.model
	r.leads = true
	r.shard.updateLeader()
	r.reconfigure()
	if r.shard.number == 0 {
		r.meta = newMeta(m, r)
		return
	}
	r.turns = newLeader(m, r)
	r.turns.wake()
}

func isMember(m shardmap.Members, id uint64) bool { return m.Voters[id] != "" || m.NonVoters[id] != "" }

func sortedKeys(m map[uint64]string) []uint64 { return slices.Sorted(maps.Keys(m)) }
