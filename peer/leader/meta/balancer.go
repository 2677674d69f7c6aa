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
	// balanceInterval is how often a peer checks whether it leads more than its share of shards.
	balanceInterval = 5 * time.Second
	// startTimeout is how long a starting peer may lead shards before it runs their control loops. If it leads the meta shard, the other nodes'
	// leases age meanwhile (fence.After).
	startTimeout = 3 * time.Second
	// transferTimeout bounds one leadership transfer.
	transferTimeout = 5 * time.Second
	// readTimeout bounds a read of the state of shards and peers.
	readTimeout = time.Second
	// pressureFor is how long a peer under resource pressure should lead nothing. It is longer than the interval of the checks, so that leaderships
	// do not flap.
	pressureFor = time.Minute
	// skewFor is the same for clock skew. It is short because clocks are measured continuously, and the peer may soon be needed: a second peer with
	// skew cannot transfer its leaderships to an excluded peer.
	skewFor = 15 * time.Second
	// unhealthyFor is the same for an unhealthy node. The health verdict has its own hysteresis.
	unhealthyFor = 30 * time.Second
)

// Balancer transfers the leaderships that this peer should not hold.
type Balancer struct {
	Host    *consensus.Host
	Records *records.Records
	Members Members
	Clock   *clock.Clock
	PeerID  string
	// Leases knows the nodes whose clock skew keeps them from writing. The meta leader excludes those peers on their behalf.
	Leases *heartbeat.Table
	Log    *slog.Logger

	node    atomic.Pointer[Node]
	marks   *records.UnfitReader
	leaders shards.Leaders
	absent  shards.Absences
	noted   map[string]time.Time // by peer ID: when its exclusion must be renewed
}

// Node is this peer's node.
type Node interface {
	// Short describes the node's resource pressure, or returns "".
	Short(ctx context.Context) string
}

// Serve declares that this peer now runs a leader's control loops.
func (b *Balancer) Serve(node Node) { b.node.Store(&node) }

func (b *Balancer) serves() bool { return b.node.Load() != nil }

// Run transfers leaderships until ctx is canceled. It is separate from the leaders' loops, because a transfer takes time, while a deposed leader must
// stop at once: two meta leaders would disagree about which nodes are alive.
func (b *Balancer) Run(ctx context.Context) error {
	b.absent, b.noted, b.marks = shards.Absences{}, map[string]time.Time{}, b.Records.UnfitReader()
	defer b.marks.Stop()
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

// reason is why a peer should lead nothing, and how long that applies unless it is renewed.
type reason struct {
	message string
	lasts   time.Duration
}

// noteUnfit records which peers should lead nothing.
func (b *Balancer) noteUnfit(ctx context.Context) {
	for member, why := range b.unfitMembers(ctx) {
		if time.Now().Before(b.noted[member.PeerID]) {
			continue
		}
		b.Log.Warn("a peer is temporarily excluded from leadership", "peer", member.Name, "reason", why.message, "for", why.lasts)
		ctx, cancel := context.WithTimeout(ctx, readTimeout)
		err := b.Records.MarkAvoidLeading(ctx, member.PeerID, why.message, why.lasts)
		cancel()
		if err == nil {
			b.noted[member.PeerID] = time.Now().Add(why.lasts / 2)
		}
	}
}

// unfitMembers returns the peers that this peer must exclude from leadership: itself under resource pressure, and on the meta leader also the peers
// that are unhealthy or have clock skew, because those cannot write their own exclusion.
func (b *Balancer) unfitMembers(ctx context.Context) map[named]reason {
	unfit := map[named]reason{}
	node := b.node.Load()
	if b.Clock.Problem() != "" || node == nil {
		return unfit
	}
	ctx, cancel := context.WithTimeout(ctx, readTimeout) // the container runtime may hang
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
			unfit[who] = reason{short, pressureFor}
		}
		if err := off[member.Name]; err != nil {
			unfit[who] = reason{"its clock is " + err.Error(), skewFor}
		}
	}
	return unfit
}

// named is a peer's ID and name.
type named struct{ PeerID, Name string }

// unfit returns the IDs of the peers that should lead nothing: those that are leaving, about to restart, or excluded.
func (b *Balancer) unfit(ctx context.Context) (map[string]bool, error) {
	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()
	marks, err := b.marks.Read(ctx)
	if err != nil {
		return nil, err
	}
	unfit := map[string]bool{}
	maps.Copy(unfit, marks.Leaving)
	maps.Copy(unfit, marks.Avoided)
	if b.Clock.Problem() != "" || !b.serves() {
		unfit[b.PeerID] = true // it could not act as a leader
	}
	for _, member := range b.Members.Members() {
		if marks.Restarting[member.Name] {
			unfit[member.PeerID] = true
		}
	}
	return unfit, nil
}

// balance transfers the leaderships that other peers should hold. A peer that leads nothing reads nothing: most peers of a large cluster have no
// replica of the meta shard, so the replicas would serve them all for ever. A peer that leads one shard only checks that it is fit; otherwise all
// leaders would query each other, and keep a connection between every pair.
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
		b.marks.Stop()
		b.leaders = shards.Leaders{}
		return
	}
	unfit, err := b.unfit(ctx)
	if err != nil {
		return // the exclusions are unknown while the meta shard is unavailable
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

// assignments returns each shard's leader and replicas. It queries other peers for the shards without a local replica.
func (b *Balancer) assignments(ctx context.Context) []shards.Assignment {
	ctx, cancel := context.WithTimeout(ctx, readTimeout)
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
