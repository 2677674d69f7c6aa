package heartbeat

import (
	"context"
	"errors"
	"hash/crc32"
	"log/slog"
	"net"
	"sync"
	"time"

	"shoal/consensus/store"
	"shoal/internal/rules/deadlines"
	"shoal/internal/rules/nodehealth"
	"shoal/internal/sysmon"
	"shoal/peer/liveness/clock"
	"shoal/peer/liveness/lease"
)

// Node is the local node, whose singleton pods depend on the lease.
type Node interface {
	// Fence freezes or stops the pods that must never run twice. It is called once when the lease has not been renewed for deadlines.Fence.
	Fence(ctx context.Context)
	// Unfence releases the fenced pods as soon as a quorum has confirmed which pods are still bound to this node. It is called at startup,
	// and when the lease is renewed again. It runs concurrently with the renewals, and ctx is canceled before the next Fence.
	Unfence(ctx context.Context)
	// Revoked is called when the leader receives the renewal but has marked the node lost. The node must report itself ready again, and may
	// not have seen the mark: its watch may still be connected to a dead peer.
	Revoked()
	// Renewed is called after each renewal with the time of its request, for the watchdog that fences if this process dies.
	Renewed(at time.Time) error
	// Returned withdraws the node's restart announcement. It is called after the first renewal, and after the first that follows a stall of the
	// process, until it succeeds. renewed is the time that Renewed has just got.
	Returned(ctx context.Context, renewed time.Time) error
}

// Store is what a renewer needs of consensus.Host.
type Store interface {
	Leader(ctx context.Context, shard uint64) (string, error)
	ForgetLeader(shard uint64, leader string)
	Voters(shard uint64) []string
	Exchange(seen store.Revision) store.Revision
	Quarantined() map[uint64]string
}

// Link reaches services of other peers.
type Link interface {
	DialWithin(ctx context.Context, peerID, service string, connect time.Duration) (net.Conn, error)
}

// Voucher is the process that asks the cluster to wait for this host while the peer is down or stalled. See package vouch.
type Voucher interface {
	// LeaseAge is the age of the lease as the watchdog sees it, with any extension that the cluster has granted.
	LeaseAge() (age time.Duration, known bool)
	// Vouched reports, once, that the process has vouched during a stall and has stopped.
	Vouched() bool
}

// Renewer keeps the lease of this peer's node.
type Renewer struct {
	Store Store
	// Link connects to the leader.
	Link   Link
	PeerID string
	Name   string // of the node
	Table  *Table // used while this peer leads the meta shard
	Clock  *clock.Clock
	Node   Node
	Log    *slog.Logger
	// Healthy, if set, withholds the renewal by returning an error, so that the node's pods move to other nodes.
	Healthy func() error
	// Health, if set, returns the health record that each renewal carries. The pointer must change only when the record does.
	Health func() *nodehealth.Report
	// NoVisitors, if set, is told whether the cluster sends visitors to other nodes, because this node is unhealthy or marked lost.
	NoVisitors func(bool)
	// Voucher is nil on a host without that process.
	Voucher Voucher

	routes routes      // of a full peer
	guest  *guestLease // in place of Store, Link and Table

	renewed      time.Time // when the last successful renewal was requested, or Run began
	fenced       bool
	returned     bool
	endUnfencing func()
	nodes        int // number of full peers, from the leader's latest response
}

var errRevoked = errors.New("the node is considered lost until it reports ready again")

// Run renews until ctx ends.
func (r *Renewer) Run(ctx context.Context) error {
	r.renewed = time.Now()
	r.beginUnfencing(ctx)
	defer func() { r.endUnfencing() }()
	r.routes.open(r.Link)
	defer r.routes.close()
	if r.guest != nil {
		defer r.guest.keepOnly(nil)
	}
	for {
		next := time.After(r.untilNext())
		r.enforce(ctx) // after a pause of the host, its pods may have been replaced already
		r.round(ctx)
		r.Clock.Report(r.Log)
		r.enforce(ctx)
		select {
		case <-ctx.Done():
			return nil
		case <-next:
		}
	}
}

// In a cluster of more than fewNodes, and on guests, nodes renew in one of several phases of the interval, so that the leader gets no burst. A few
// nodes renew together, so that an idle leader wakes once for all.
const fewNodes, phases = 32, 10

// untilNext is the time until this node's next renewal.
func (r *Renewer) untilNext() time.Duration {
	together := sysmon.Together(lease.RenewInterval)
	if r.guest == nil && r.nodes <= fewNodes {
		return together
	}
	phase := time.Duration(hashOf(r.Name)%phases) * lease.RenewInterval / phases
	return (together+phase-1)%lease.RenewInterval + 1
}

func hashOf(name string) uint32 { return crc32.ChecksumIEEE([]byte(name)) }

// age is the age of the lease.
func (r *Renewer) age() time.Duration {
	age := time.Since(r.renewed)
	if age > deadlines.Kept && r.Voucher != nil {
		if extended, known := r.Voucher.LeaseAge(); known {
			return min(age, extended)
		}
	}
	return age
}

// enforce fences or unfences the node, as the age of the lease requires.
func (r *Renewer) enforce(ctx context.Context) {
	switch lease.Next(r.age(), r.fenced) {
	case lease.Fence:
		r.Log.Warn("cannot renew the node lease: fencing the singleton pods that could be replaced elsewhere", "since", r.renewed)
		r.endUnfencing()
		r.fenced = true
		r.Node.Fence(ctx)
	case lease.Unfence:
		r.Log.Info("this peer is connected again")
		r.fenced = false
		r.beginUnfencing(ctx)
	}
}

// beginUnfencing runs Unfence concurrently with the renewals, until endUnfencing.
func (r *Renewer) beginUnfencing(ctx context.Context) {
	ctx, cancel := context.WithCancel(ctx)
	var unfencing sync.WaitGroup
	unfencing.Go(func() { r.Node.Unfence(ctx) })
	r.endUnfencing = func() {
		cancel()
		unfencing.Wait()
	}
}

// round renews the lease once, and tells the node the outcome. It returns by the time the node has to be fenced.
func (r *Renewer) round(ctx context.Context) {
	if !r.fenced {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, deadlines.Fence-r.age()+time.Millisecond)
		defer cancel()
	}
	if r.Voucher != nil && r.Voucher.Vouched() {
		r.returned = false
	}
	requested, err := r.renew(ctx)
	if err != nil {
		r.Log.Debug("the lease was not renewed", "error", err)
		if errors.Is(err, errRevoked) {
			r.Node.Revoked()
		}
		return
	}
	r.renewed = requested
	if err := r.Node.Renewed(requested); err != nil {
		r.Log.Error("the watchdog cannot be told of the lease and will fence pods that must not run twice", "error", err)
		return
	}
	// Withdraw the restart announcement only after a fresh renewal, and not if the process has stalled again since: as long as the watchdog
	// honours the announcement, the cluster must honour it too.
	if !r.returned && time.Since(requested) <= lease.RenewTimeout {
		ctx, cancel := context.WithTimeout(ctx, lease.RenewTimeout)
		defer cancel()
		r.returned = r.Node.Returned(ctx, requested) == nil
	}
}

// renew renews the lease and returns a time just before the successful request was sent. The lease counts from that time, because the
// leader cannot have recorded the renewal earlier.
func (r *Renewer) renew(ctx context.Context) (requested time.Time, err error) {
	if r.Healthy != nil {
		if err := r.Healthy(); err != nil {
			if r.fenced {
				r.noteVisitors(true)
			}
			return time.Time{}, err
		}
	}
	if r.guest == nil {
		return r.renewAsPeer(ctx)
	}
	ctx, cancel := context.WithTimeout(ctx, lease.RenewTimeout)
	defer cancel()
	requested = time.Now()
	begun := r.Clock.Moment()
	response, err := r.guest.renew(ctx, request{Node: r.Name, Now: begun.Wall, Health: r.report()})
	if err != nil {
		return requested, err
	}
	return requested, r.note(begun, response)
}

// note applies the leader's response to a request that was made at begun.
func (r *Renewer) note(begun lease.Moment, response answer) error {
	r.Clock.Note(lease.Exchange(begun, r.Clock.Moment(), response.Renewed, response.Clock), begun)
	r.nodes = response.Clock.Nodes
	r.noteVisitors(response.NoVisitors || response.Revoked)
	if response.Revoked {
		return errRevoked
	}
	return nil
}
