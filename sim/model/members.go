package model

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"shoal/consensus/shardmap"
	"shoal/consensus/store"
	"shoal/peer/leader/shardplan"
	"shoal/placement/shards"
)

// Timings of peer/leader/meta/shardcontroller.go, peer/leader/meta/balancer.go and consensus/groups.go.
const (
	shardInterval   = time.Second
	balanceInterval = 5 * time.Second
	stepEvery       = 100 * time.Millisecond
	// gossipTimeout is how long gossip takes to declare a silent peer dead.
	gossipTimeout = 4 * time.Second
)

// shardController models peer/leader/meta/shardcontroller.go: the meta leader decides which peers hold each shard's replicas, and which should lead.
type shardController struct {
	meta    *meta
	absent  shards.Absences
	leaders shards.Leaders
	busy    int
}

func (k *shardController) reconcile() {
	t := k.meta
	if !t.leads() {
		return
	}
	t.node.do(shardInterval, "keep shards", k.reconcile)
	m := t.model
	now := t.node.monotonic()
	peers := k.peers(now)
	if k.busy > 0 {
		return
	}
	options := shards.Options{Voters: m.cfg.Voters, Hysteresis: m.cfg.ReplaceAfter}
	for _, step := range shards.Plan(peers, m.assignments(t.node), options, now) {
		s := m.shards[step.Shard]
		k.busy++
		var group shardmap.Members
		if leader := s.leaderFor(t.node); leader != nil {
			group = leader.members
		}
		m.assign(t.node, s, shardplan.Next(s.assignment, step, group), func(err error) {
			k.busy--
			if err == nil {
				m.tracef("shard %d is reassigned: %s", s.number, step.Reason)
			}
		})
	}
}

// peers returns the cluster's members with their liveness.
func (k *shardController) peers(now time.Time) []shards.Peer {
	t := k.meta
	var peers []shards.Peer
	for _, n := range t.model.nodes {
		if n.left {
			continue
		}
		down := k.absent.Note(n.name, now.Sub(t.heard(n)) < gossipTimeout, now)
		peers = append(peers, shards.Peer{ID: n.name, Zone: n.zone, Weight: 1, Down: down, Leaves: n.leaving})
	}
	return peers
}

// assignments returns a peer's view of all shards. A shard is busy if its leader is unreachable or its members differ from the assignment.
func (m *Model) assignments(from *node) []shards.Assignment {
	all := make([]shards.Assignment, len(m.shards))
	for i, s := range m.shards {
		if leader := s.leaderFor(from); leader != nil {
			all[i] = shardplan.Seen(s.assignment, leader.node.name, &leader.members)
		} else {
			all[i] = shardplan.Seen(s.assignment, "", nil)
		}
	}
	return all
}

// assign writes an assignment to the meta shard, provided that the stored one has not changed.
func (m *Model) assign(from *node, s *shard, next shardmap.Assignment, then func(error)) {
	m.proposeTransaction(from, m.shards[0], shardplan.Write(next, s.assignedAt), nil, func(result store.Result, err error) {
		if err == nil && !result.OK {
			err = fmt.Errorf("the assignment of shard %d has changed meanwhile", s.number)
		}
		then(err)
	})
}

// assigned handles a committed assignment.
func (m *Model) assigned(event store.Event) {
	a, err := shardmap.Decode(event.Key, event.Value)
	if err != nil {
		panic(err) // the model encoded it
	}
	s := m.shards[a.Shard]
	concerned := s.holders()
	s.assignment, s.assignedAt, s.reassigned = a, event.Revision, s.model.now
	for _, n := range s.holders() {
		if !slices.Contains(concerned, n) {
			concerned = append(concerned, n)
		}
	}
	for _, n := range concerned {
		n.do(feedDelay, "reconcile", func() { n.reconcile(s) })
	}
	if s.leads != nil {
		s.leads.reconfigure()
	}
}

// holders returns the nodes that have a replica or are assigned one.
func (s *shard) holders() []*node {
	var nodes []*node
	for _, r := range s.replicas {
		if !r.gone && !slices.Contains(nodes, r.node) {
			nodes = append(nodes, r.node)
		}
	}
	for _, replica := range s.assignment.Replicas {
		if n := s.model.byName[replica.Peer]; n != nil && !slices.Contains(nodes, n) {
			nodes = append(nodes, n)
		}
	}
	return nodes
}

// reconcileReplicas runs when a peer starts. It reconciles the replicas that were assigned or unassigned in the meantime, and those that the disk has
// lost.
func (n *node) reconcileReplicas() {
	for _, s := range n.model.shards {
		want, wanted := s.assignment.Of(n.name)
		if have := s.on(n); have != nil && (!wanted || have.id != want.ID) || have == nil && wanted {
			n.do(feedDelay, "reconcile", func() { n.reconcile(s) })
		}
	}
}

// reconcile creates a peer's assigned replica, and deletes one that the raft group has removed, as consensus does. A replica that is still a member
// stays, because the quorum that removes it may need its vote.
func (n *node) reconcile(s *shard) {
	m := n.model
	again := func() { n.do(time.Second, "reconcile", func() { n.reconcile(s) }) }
	if m.shards[0].leaderFor(n) == nil && s.on(n) == nil {
		again()
		return
	}
	want, wanted := s.assignment.Of(n.name)
	if have := s.on(n); have != nil {
		if wanted && have.id == want.ID {
			return
		}
		leader := s.leaderFor(n)
		if leader == nil || !leader.removed[have.id] {
			again()
			return
		}
		m.tracef("%s deletes its removed replica %d of shard %d", n.name, have.id, s.number)
		have.resign()
		have.gone = true
		s.updateLeader()
	}
	if !wanted {
		return
	}
	if want.Disk != n.disk.identity {
		if next, changed := s.assignment.Claim(n.name, n.disk.identity); changed {
			m.assign(n, s, next, func(err error) {
				if err != nil {
					again()
				}
			})
		}
		return
	}
	m.newReplica(s, n, want.ID)
}

// reconfigure moves the raft group that this replica leads toward its assignment, one step at a time, as consensus/groups.go does.
func (r *replica) reconfigure() {
	if r.changing || !r.leads {
		return
	}
	r.changing = true
	r.node.do(stepEvery, "reconfigure", func() {
		r.changing = false
		if r.gone || !r.leads || r.shard.assignment.SettledIn(r.members) {
			return
		}
		r.step()
		r.reconfigure()
	})
}

func (r *replica) step() {
	m, a := r.model, r.shard.assignment
	members := cloneMembers(r.members)
	members.Removed = slices.Sorted(maps.Keys(r.removed))
	next := shardmap.Next(a, members, r.id, r.caughtUp)
	if next.Kind == shardmap.Renew {
		m.assign(r.node, r.shard, a.Renew(next.Replica), func(error) {})
		return
	}
	if slices.ContainsFunc(r.log[r.applied-r.base:], func(e *entry) bool { return e.members != nil }) {
		return // raft makes one change at a time
	}
	e := &entry{members: &members}
	switch next.Kind {
	case shardmap.AddNonVoter:
		if members.NonVoters == nil {
			members.NonVoters = map[uint64]string{}
		}
		members.NonVoters[next.Replica] = next.Peer
	case shardmap.Promote:
		delete(members.NonVoters, next.Replica)
		members.Voters[next.Replica] = next.Peer
	case shardmap.Remove:
		delete(members.NonVoters, next.Replica)
		delete(members.Voters, next.Replica)
		e.removed = next.Replica
	case shardmap.TransferAway:
		r.transfer(next.Replica)
		return
	default:
		return
	}
	m.tracef("shard %d: %s %d on %s", r.shard.number, next.Kind, next.Replica, next.Peer)
	r.propose(e, func(store.Result, error) {})
}

// caughtUp reports whether a non-voter has applied everything that this leader has.
func (r *replica) caughtUp(id uint64) bool {
	other := r.shard.replica(id)
	return other != nil && r.model.reaches(r.node, other.node) && (other.applied >= r.applied || r.model.cfg.bug == bugEarlyRemoval)
}

// applyMembership applies a membership change.
func (r *replica) applyMembership(e *entry) {
	r.members = cloneMembers(*e.members)
	if e.removed != 0 {
		r.removed[e.removed] = true
		delete(r.progress, e.removed)
		if other := r.shard.replica(e.removed); other != nil && r.role == leading {
			other.node.do(feedDelay, "reconcile", func() { other.node.reconcile(r.shard) })
		}
	}
	if r.role == leading {
		r.replicateAll()
		r.reconfigure()
	}
}

// leave is called when a replica applies its own removal.
func (r *replica) leave() {
	r.resign()
	r.role = follower
	r.shard.updateLeader()
}

// transfer hands leadership to an up-to-date voter, by telling the voter to start an election at once.
func (r *replica) transfer(to uint64) {
	ok := func(other *replica) bool {
		return other != nil && other != r && other.voter() && r.model.reaches(r.node, other.node) && other.last() >= r.commit
	}
	other := r.shard.replica(to)
	if !ok(other) {
		for _, id := range sortedKeys(r.members.Voters) {
			if other = r.shard.replica(id); ok(other) {
				break
			}
		}
	}
	if !ok(other) || r.role != leading {
		return
	}
	term := r.term
	r.send(other, "timeout now", func() {
		if other.gone || other.term != term || other.role != follower {
			return
		}
		if r.term == term && r.role == leading {
			r.stepDown(term) // the old leader accepts no more entries, so the successor's log is complete
		}
		other.transferred = true
		other.campaign()
	})
}

// balance transfers leaderships that other peers should have. In production, every peer plans for all shards and transfers only its own.
func (k *shardController) balance() {
	t := k.meta
	if !t.leads() {
		return
	}
	t.node.do(balanceInterval, "balance", k.balance)
	now := t.node.monotonic()
	peers := k.peers(now)
	for i := range peers {
		if t.model.byName[peers[i].ID].unfit() {
			peers[i].Leaves = true
		}
	}
	for _, transfer := range k.leaders.Due(peers, t.model.assignments(t.node), now) {
		s := t.model.shards[transfer.Shard]
		if to, ok := s.assignment.Of(transfer.To); ok && s.leads != nil && s.leads.node.name == transfer.From {
			s.leads.transfer(to.ID)
		}
	}
}
