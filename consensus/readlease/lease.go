// Package readlease implements leader leases: the leader of a raft group serves linearizable reads from its own replica while the followers grant it
// a lease. It wraps the sending and receiving of raft messages, and does not look at their payloads.
package readlease

import (
	"slices"
	"sync"
	"time"

	"github.com/lni/dragonboat/v4/raftio"
	"github.com/lni/dragonboat/v4/raftpb"

	"shoal/consensus/bugs"
)

// A leader that a majority has confirmed may serve reads from its own replica for some time without asking again, provided that no other leader can
// be elected in that time. Raft alone does not guarantee that: a restarted replica has forgotten its leader, ticks arrive late or in bursts, and a
// leadership transfer bypasses the election timeout. So this package enforces the guarantee, by filtering raft's messages:
//
//   - A replica that has heard from a leader promises to block all vote requests, including its own, for the duration hold. A host does the
//     same for hold after its start, because it may have made a promise before.
//   - A leader's lease begins when it asks for a confirmation, and ends nine tenths of hold later by its own clock. So clock rates may
//     differ by a tenth. Only durations are measured; the clocks' absolute times do not matter.
//   - The lease ends before a message leaves that transfers the leadership or has a later term. After a transfer there is no new lease in
//     that term. So the election of a transfer's target, which is exempt from the promises, finds the lease already ended.
//   - A membership change does not end the lease. The replicas that commit the change have heard from the leader after the lease began, and
//     they form a majority that intersects every majority of the changed group.
//   - Everything that other replicas may know to be committed, and may have reported to clients, was announced in one of the leader's
//     messages. A read is served only after the replica has applied all of that.
//
// Beyond raft, this relies on three assumptions. Clocks run at the same rate, within a tenth. The last remaining voter of a group of two
// elects itself without any message; it keeps its promise only because raft's election timeout is at least hold, of which a lease is nine
// tenths. And no time passes unnoticed: a virtual machine that its hypervisor pauses without telling it may serve stale reads after it
// resumes, for at most hold.

// ElectionTicks is raft's shortest election timeout in ticks.
const ElectionTicks = 3

// promiseHold is how long a promise lasts. It is the shortest time for which raft starts no election anyway, so promises never delay one.
// The first of the ticks may come immediately.
func promiseHold(tick time.Duration) time.Duration { return (ElectionTicks - 1) * tick }

// leaseOf returns the part of a promise that a leader uses as its lease.
func leaseOf(hold time.Duration) time.Duration { return hold * 9 / 10 }

// Leases holds the promises and leases of a host's replicas. A host that does not use leases for its own reads still keeps its promises,
// because other leaders may rely on them.
type Leases struct {
	hold    time.Duration
	elapsed func() time.Duration
	begun   time.Duration

	mu       sync.RWMutex
	replicas map[raftio.NodeInfo]*Lease
}

// New returns the leases for raft groups with the given tick. elapsed is a monotonic clock with an arbitrary origin.
func New(tick time.Duration, elapsed func() time.Duration) *Leases {
	return &Leases{hold: promiseHold(tick), elapsed: elapsed, begun: elapsed(), replicas: map[raftio.NodeInfo]*Lease{}}
}

// Start registers a replica that is about to run. Its earlier promises still hold, and it has no lease.
func (l *Leases) Start(shard, replica uint64) *Lease {
	l.mu.Lock()
	defer l.mu.Unlock()
	key := raftio.NodeInfo{ShardID: shard, ReplicaID: replica}
	r := &Lease{hold: l.hold, promised: l.begun + l.hold}
	if old := l.replicas[key]; old != nil {
		old.mu.Lock()
		r.promised = max(r.promised, old.abstainsUntil())
		old.mu.Unlock()
	}
	l.replicas[key] = r
	return r
}

// Drop forgets a replica that was deleted.
func (l *Leases) Drop(shard, replica uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.replicas, raftio.NodeInfo{ShardID: shard, ReplicaID: replica})
}

func (l *Leases) of(shard, replica uint64) *Lease {
	l.mu.RLock()
	defer l.mu.RUnlock()
	return l.replicas[raftio.NodeInfo{ShardID: shard, ReplicaID: replica}]
}

// Outgoing filters the messages that raft sends, and returns those that may leave.
func (l *Leases) Outgoing(b raftpb.MessageBatch) raftpb.MessageBatch {
	now := &moment{clock: l.elapsed}
	b.Requests = keep(b.Requests, func(m *raftpb.Message) bool {
		r := l.of(m.ShardID, m.From)
		return r == nil || r.sends(m, now)
	})
	return b
}

// Incoming filters the messages that have arrived, and returns those that raft may see.
func (l *Leases) Incoming(b raftpb.MessageBatch) raftpb.MessageBatch {
	now := &moment{clock: l.elapsed}
	b.Requests = keep(b.Requests, func(m *raftpb.Message) bool {
		r := l.of(m.ShardID, m.To)
		return r == nil || r.receives(m, now)
	})
	return b
}

// moment is the time at which a batch of messages is filtered. It is read lazily, because most messages do not depend on the time, and
// reading the clock is a system call.
type moment struct {
	clock func() time.Duration
	at    time.Duration
	read  bool
}

func (m *moment) now() time.Duration {
	if !m.read {
		m.at, m.read = m.clock(), true
	}
	return m.at
}

// keep returns the messages that pass, in order. It calls pass once for each message, and copies the slice only if one is dropped.
func keep(all []raftpb.Message, pass func(*raftpb.Message) bool) []raftpb.Message {
	for i := range all {
		if pass(&all[i]) {
			continue
		}
		kept := slices.Clone(all[:i])
		for j := i + 1; j < len(all); j++ {
			if pass(&all[j]) {
				kept = append(kept, all[j])
			}
		}
		return kept
	}
	return all
}

// Lease holds one replica's promise, and the lease that it has from the promises of others. All times are on the host's Elapsed clock.
type Lease struct {
	hold time.Duration

	mu sync.Mutex
	// promised is the time until which the replica takes part in no election.
	promised time.Duration
	// term is the newest term in the replica's own messages or in a leader's. leading is set if the replica has sent messages as that term's
	// leader, and handedOver if it has since transferred the leadership. heardLeader is set if it has heard from a leader since its start.
	term                             uint64
	leading, handedOver, heardLeader bool
	// announced is the highest commit index that the replica has sent as the leader. confirmed is the highest such index that it had
	// applied when a majority answered. That is needed because the state machine's own index skips raft's internal entries.
	announced, confirmed uint64
	// expires is when the lease ends, or 0 without a lease.
	expires time.Duration
}

// fromLeader reports whether only a leader sends such a message.
func fromLeader(m *raftpb.Message) bool {
	switch m.Type {
	case raftpb.Replicate, raftpb.Heartbeat, raftpb.InstallSnapshot, raftpb.TimeoutNow, raftpb.ReadIndexResp:
		return true
	default:
		return false
	}
}

// sends reports whether a message of the replica's raft may leave.
func (r *Lease) sends(m *raftpb.Message, at *moment) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	switch m.Type {
	case raftpb.RequestPreVote:
		return !r.abstains(m, at.now()) // its term is only prospective
	case raftpb.RequestPreVoteResp:
		return true // likewise
	case raftpb.RequestVote:
		if r.abstains(m, at.now()) {
			return false
		}
	}
	r.enter(m.Term)
	if !fromLeader(m) || m.Term != r.term {
		return true
	}
	r.leading = true
	r.announced = max(r.announced, m.Commit)
	if m.Type == raftpb.TimeoutNow {
		r.handedOver, r.expires = true, 0
	}
	return true
}

// receives reports whether the replica's raft may see a message. Raft's replies pass through sends, so apart from vote requests only
// messages from a leader matter here.
func (r *Lease) receives(m *raftpb.Message, at *moment) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	switch {
	case m.Type == raftpb.RequestVote || m.Type == raftpb.RequestPreVote:
		return !r.abstains(m, at.now())
	case fromLeader(m) && m.Term >= r.term:
		r.enter(m.Term)
		r.promised, r.heardLeader = at.now()+r.hold, true
	}
	return true
}

// abstains reports whether a vote request must be dropped. A request that results from a leadership transfer, which raft
// marks with the hint, may pass.
func (r *Lease) abstains(m *raftpb.Message, now time.Duration) bool {
	return m.Hint != m.From && now < r.abstainsUntil()
}

// abstainsUntil returns the time until which the replica takes part in no election. A leader's lease also relies on the leader's own vote.
func (r *Lease) abstainsUntil() time.Duration { return max(r.promised, r.expires) }

// enter records the term of a message. A new term ends the lease.
func (r *Lease) enter(term uint64) {
	if term > r.term {
		r.term, r.leading, r.handedOver, r.expires = term, false, false, 0
	}
}

// Question captures the state just before a majority is asked for a confirmation. The answer starts a lease if the replica leads.
type Question struct {
	leads     bool
	term      uint64
	announced uint64
	at        time.Duration
}

// Ask must be called before a majority is asked to confirm a read.
func (r *Lease) Ask(now time.Duration) Question {
	r.mu.Lock()
	defer r.mu.Unlock()
	return Question{leads: r.leads(), term: r.term, announced: r.announced, at: now}
}

// leads reports whether a confirmation of the replica's reads also confirms it as the leader. A group's only voter sends no messages, so it
// never appears as leading. But the reads of a replica that follows no leader can be confirmed only if it leads.
func (r *Lease) leads() bool { return r.leading || !r.heardLeader }

// Confirm starts a lease after a majority has answered, if the replica has led its group since the question.
func (r *Lease) Confirm(q Question) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !q.leads || !r.leads() || r.handedOver || q.term != r.term {
		return
	}
	r.confirmed = max(r.confirmed, q.announced)
	r.expires = max(r.expires, q.at+leaseOf(r.hold))
}

// Needs returns the log index that the replica must have applied to serve a lease read: everything that others may know to be committed. ok
// is false without a lease.
func (r *Lease) Needs() (index uint64, ok bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.announced > r.confirmed {
		index = r.announced
	}
	return index, r.expires != 0
}

// Holds reports whether the lease is still valid. Call it after reading the replica's state: it then proves that everything committed
// before the read was committed by this leader.
func (r *Lease) Holds(now time.Duration) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.expires != 0 && (now < r.expires || bugs.On(bugs.EndlessLease))
}

// Alone reports whether the replica has neither sent a leader's message in its term nor ever received one. If it has a lease, its group then has no
// other member that could be elected, so the lease does not depend on a clock.
func (r *Lease) Alone() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return !r.leading && !r.heardLeader
}
