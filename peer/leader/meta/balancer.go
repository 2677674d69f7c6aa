package meta

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"shoal/consensus"
	"shoal/mesh/membership"
	"shoal/peer/liveness/clock"
	"shoal/peer/liveness/heartbeat"
	"shoal/peer/state/records"
	"shoal/placement/shards"
)

const (
	// balanceInterval is how often a peer looks whether it leads more shards than its share.
	balanceInterval = 5 * time.Second
	// startTimeout is how long a peer that is being started may lead shards without doing what a leader does. The others' leases run out
	// meanwhile if it leads the meta shard (fence.After).
	startTimeout = 3 * time.Second
	// transferTimeout bounds one handing over.
	transferTimeout = 5 * time.Second
	// askTimeout bounds reading what is known of shards and peers.
	askTimeout = time.Second
	// shortFor is how long a peer should lead nothing whose host is short of something: longer than until it is looked at again, so that
	// leaders do not go back and forth with it.
	shortFor = time.Minute
	// offFor is the same for a clock that is off. It is measured all the time, and when it is right its peer may be needed: a second one
	// that goes wrong hands over to nobody who should lead nothing.
	offFor = 15 * time.Second
	// unhealthyFor is the same for a verdict on a node's health, which has its own quiet time.
	unhealthyFor = 30 * time.Second
)

// Balancer looks after one peer's share of leaderships.
type Balancer struct {
	Host    *consensus.Host
	Records *records.Records
	Members Members
	Clock   *clock.Clock
	PeerID  string
	// Leases know the nodes whose clocks keep their peers from writing. The meta leader says so for them.
	Leases *heartbeat.Table
	Log    *slog.Logger

	node    atomic.Pointer[Node]
	marks   *records.UnfitReader
	leaders shards.Leaders
	absent  shards.Absences
	noted   map[string]time.Time // until when it need not be written again that a peer should lead nothing
}

// Node is this peer's.
type Node interface {
	// Short is what its host is short of, "" if of nothing.
	Short(ctx context.Context) string
}

// Serve says that this peer does from now on what a leader has to do, and on which node.
func (b *Balancer) Serve(node Node) { b.node.Store(&node) }

func (b *Balancer) serves() bool { return b.node.Load() != nil }

// Run hands leaderships over until ctx ends. It stands apart from what leaders do, because handing over takes its time and a duty that was
// lost must end at once: two meta leaders would contradict each other about which nodes are alive.
func (b *Balancer) Run(ctx context.Context) error {
	b.absent, b.noted, b.marks = shards.Absences{}, map[string]time.Time{}, b.Records.UnfitReader()
	defer b.marks.Rest()
	for {
		interval := balanceInterval
		if !b.serves() {
			interval = startTimeout
		}
		select {
		case <-ctx.Done():
			return nil
		case <-b.Clock.WentOff():
		case <-time.After(interval):
		}
		b.noteUnfit(ctx)
		b.balance(ctx)
	}
}

// reason is why a peer should lead nothing, and for how long when it is not said again.
type reason struct {
	words string
	lasts time.Duration
}

// noteUnfit writes down which peers should lead nothing.
func (b *Balancer) noteUnfit(ctx context.Context) {
	for member, why := range b.unfitMembers(ctx) {
		if time.Now().Before(b.noted[member.PeerID]) {
			continue
		}
		b.Log.Warn("a peer is temporarily excluded from leadership", "peer", member.Name, "reason", why.words, "for", why.lasts)
		ctx, cancel := context.WithTimeout(ctx, askTimeout)
		err := b.Records.MarkAvoidLeading(ctx, member.PeerID, why.words, why.lasts)
		cancel()
		if err == nil {
			b.noted[member.PeerID] = time.Now().Add(why.lasts / 2)
		}
	}
}

// unfitMembers are the peers of which this one has to say that they should lead nothing: itself, when its host is short of something,
// and from the meta leader those that are unhealthy or whose clocks are off, because they cannot write it down themselves.
func (b *Balancer) unfitMembers(ctx context.Context) map[named]reason {
	unfit := map[named]reason{}
	node := b.node.Load()
	if b.Clock.Problem() != "" || node == nil {
		return unfit
	}
	ctx, cancel := context.WithTimeout(ctx, askTimeout) // the container runtime may hang
	defer cancel()
	short, off := (*node).Short(ctx), map[string]error{}
	unhealthy := b.Leases.Unfit()
	if b.Leases.Leads() {
		off = b.Leases.ClocksOff()
	}
	for _, member := range b.Members.Members() {
		who := named{member.PeerID, member.Name}
		if why := unhealthy[member.Name]; why != "" && member.Status == membership.Alive {
			unfit[who] = reason{why, unhealthyFor}
		}
		if short != "" && member.PeerID == b.PeerID {
			unfit[who] = reason{short, shortFor}
		}
		if err := off[member.Name]; err != nil {
			unfit[who] = reason{"its clock is " + err.Error(), offFor}
		}
	}
	return unfit
}

// named is a peer as people and as programs know it.
type named struct{ PeerID, Name string }

// unfit are the peers that should lead nothing: those that leave, that restart in a moment, and that are marked so. By peer ID.
func (b *Balancer) unfit(ctx context.Context) (map[string]bool, error) {
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	marks, err := b.marks.Read(ctx)
	if err != nil {
		return nil, err
	}
	unfit := map[string]bool{}
	maps.Copy(unfit, marks.Leaving)
	maps.Copy(unfit, marks.Avoided)
	if b.Clock.Problem() != "" || !b.serves() {
		unfit[b.PeerID] = true // as a leader it would do nothing
	}
	for _, member := range b.Members.Members() {
		if marks.Restarting[member.Name] {
			unfit[member.PeerID] = true
		}
	}
	return unfit, nil
}

// balance hands over what other peers should lead. A peer that leads nothing does not ask: most peers of a large cluster have no copy of the meta
// shard, and those that have one would answer all others for ever. One that leads a single shard asks only whether it may: else the leaders of all
// shards would ask each other, and keep a connection between every two.
func (b *Balancer) balance(ctx context.Context) {
	now := time.Now()
	var peers []shards.Peer
	far := membership.Far(b.Members.Members())
	for _, member := range b.Members.Members() {
		peers = append(peers, shards.Peer{
			ID: member.PeerID, Zone: member.Tags.Zone, Weight: 1, Down: b.absent.Note(member.PeerID, member.Status == membership.Alive, now),
			Far: far[member.PeerID],
		})
	}
	leads := len(slices.DeleteFunc(b.Host.HostedShards(), func(shard uint64) bool { return !b.Host.Leads(shard) }))
	if leads == 0 {
		b.marks.Rest()
		b.leaders = shards.Leaders{}
		return
	}
	unfit, err := b.unfit(ctx)
	if err != nil {
		return // without the meta shard it is not known who may lead
	}
	if !shards.HasToGive(leads, unfit[b.PeerID] || far[b.PeerID]) {
		b.leaders = shards.Leaders{}
		return
	}
	for i := range peers {
		peers[i].Leaves = unfit[peers[i].ID]
	}
	for _, transfer := range b.leaders.Due(peers, b.assignments(ctx), now) {
		if transfer.From != b.PeerID {
			continue
		}
		ctx, cancel := context.WithTimeout(ctx, transferTimeout)
		err := b.Host.TransferLeadership(ctx, transfer.Shard, transfer.To)
		cancel()
		if err != nil && !errors.Is(err, context.Canceled) {
			b.Log.Debug("a leadership was not handed over yet", "shard", transfer.Shard, "to", transfer.To, "error", err)
		}
	}
}

// assignments are all shards with who leads them and who could. Of shards without a replica here, others are asked.
func (b *Balancer) assignments(ctx context.Context) []shards.Assignment {
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	var current []shards.Assignment
	for _, status := range b.Host.WhereAll(ctx) {
		assignment := shards.Assignment{Shard: status.Shard, Leader: status.Leader}
		for _, member := range status.Replicas() {
			assignment.Replicas = append(assignment.Replicas, shards.Replica{Peer: member.Peer, Voter: member.Voter})
		}
		current = append(current, assignment)
	}
	return current
}
