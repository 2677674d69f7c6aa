package heartbeat

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"net"
	"slices"
	"sync"
	"time"

	"shoal/consensus"
	"shoal/consensus/store"
	"shoal/internal/sysmon"
	"shoal/peer/liveness/clock"
	"shoal/peer/liveness/lease"
	"shoal/peer/transport/noderpc"
)

// Node is what depends on the lease.
type Node interface {
	// Fence stops what must never run twice. It is called once when the lease could not be renewed for fence.After.
	Fence(ctx context.Context)
	// Unfence lets everything run here again, as soon as it is known what is still this node's. It is called at the start, and once the
	// lease could be renewed again, beside the renewals: ctx ends before the next Fence.
	Unfence(ctx context.Context)
	// Revoked is called when the node counts as lost although its peer is heard: it has to say that it is ready, and may not have heard of
	// its being judged lost otherwise, as long as its watch waits for a peer that is gone.
	Revoked()
	// Renewed is called after each renewal, with the moment of its request: a watchdog stands in for this process when it dies.
	Renewed(at time.Time) error
	// Returned is called after the first renewal, until it succeeds: the node is up again.
	Returned(ctx context.Context) error
}

// Store is what a renewer asks of consensus.Host.
type Store interface {
	Leader(ctx context.Context, shard uint64) (string, error)
	ForgetLeader(shard uint64, leader string)
	Exchange(seen store.Revision) store.Revision
	Quarantined() map[uint64]string
}

// Link reaches services of other peers.
type Link interface {
	DialWithin(ctx context.Context, peerID, service string, connect time.Duration) (net.Conn, error)
}

// Renewer keeps the lease of this peer's node.
type Renewer struct {
	Store Store
	// Link reaches the leader, Calls those that lack the service.
	Link   Link
	Calls  *noderpc.Client
	PeerID string
	Name   string // the node's
	Table  *Table // this peer's own, for when it leads the meta shard
	Clock  *clock.Clock
	Node   Node
	Log    *slog.Logger
	// Healthy, if set, withholds the renewal by returning an error, so that the node's pods move to other nodes.
	Healthy func() error

	leaderConn *leaderConn
	guest      *guestLease // in place of Store, Link, Calls and Table
}

var errRevoked = errors.New("the node is considered lost until it reports ready again")

// Run renews until ctx ends.
func (r *Renewer) Run(ctx context.Context) error {
	last, fenced, returned := time.Now(), false, false
	endUnfencing := r.beginUnfencing(ctx)
	defer func() { endUnfencing() }()
	if r.Calls != nil {
		r.leaderConn = &leaderConn{link: r.Link, older: r.Calls.Conn()}
		defer r.leaderConn.close()
	}
	if r.guest != nil {
		defer r.guest.keepOnly(nil)
	}
	for {
		// The lease counts from before the request: the leader cannot have noted it earlier.
		begun := time.Now()
		next := time.After(sysmon.Together(lease.RenewInterval))
		if err := r.renew(ctx); err != nil {
			r.Log.Debug("the lease was not renewed", "error", err)
			if errors.Is(err, errRevoked) {
				r.Node.Revoked()
			}
		} else {
			last = begun
			if err := r.Node.Renewed(begun); err != nil {
				r.Log.Error("the watchdog cannot be told of the lease and will stop pods that must not run twice", "error", err)
			} else {
				// Only now: as long as the watchdog still grants the patience of a restart, the others must grant it too.
				returned = returned || r.returned(ctx) == nil // tried again with the next renewal
			}
		}
		r.Clock.Report(r.Log)
		switch lease.Next(time.Since(last), fenced) {
		case lease.Fence:
			r.Log.Warn("cannot renew the node lease: fencing the singleton pods that could be replaced elsewhere", "since", last)
			endUnfencing()
			fenced = true
			r.Node.Fence(ctx)
		case lease.Unfence:
			r.Log.Info("this peer is connected again")
			fenced = false
			endUnfencing = r.beginUnfencing(ctx)
		}
		select {
		case <-ctx.Done():
			return nil
		case <-next:
		}
	}
}

// beginUnfencing runs Unfence beside the renewals. end ends it and waits for that.
func (r *Renewer) beginUnfencing(ctx context.Context) (end func()) {
	ctx, cancel := context.WithCancel(ctx)
	var unfencing sync.WaitGroup
	unfencing.Go(func() { r.Node.Unfence(ctx) })
	return func() {
		cancel()
		unfencing.Wait()
	}
}

func (r *Renewer) returned(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, lease.RenewTimeout)
	defer cancel()
	return r.Node.Returned(ctx)
}

func (r *Renewer) renew(ctx context.Context) error {
	if r.Healthy != nil {
		if err := r.Healthy(); err != nil {
			return err
		}
	}
	ctx, cancel := context.WithTimeout(ctx, lease.RenewTimeout)
	defer cancel()
	if r.guest != nil {
		begun := r.Clock.Moment()
		told, err := r.guest.renew(ctx, request{Node: r.Name, Now: begun.Wall})
		if err != nil {
			return err
		}
		return r.note(begun, told)
	}
	leader, err := r.Store.Leader(ctx, consensus.MetaShard)
	if err != nil {
		return err
	}
	err = r.renewWith(ctx, leader)
	if err == nil || errors.Is(err, errRevoked) {
		return err
	}
	r.Store.ForgetLeader(consensus.MetaShard, leader)
	if next, unknown := r.Store.Leader(ctx, consensus.MetaShard); unknown == nil && next != leader {
		return r.renewWith(ctx, next)
	}
	return err
}

// renewWith renews with the peer that is taken for the meta leader.
func (r *Renewer) renewWith(ctx context.Context, leader string) error {
	begun, quarantined := r.Clock.Moment(), slices.Sorted(maps.Keys(r.Store.Quarantined()))
	switch leader {
	case "":
		return errors.New("the meta shard has no leader")
	case r.PeerID:
		r.Table.Renew(r.Name, time.Now(), 0, quarantined)
		r.Clock.Note(r.Table.verdictAt(begun), begun)
		if r.Table.Revoked(r.Name) {
			return errRevoked
		}
		return nil
	}
	told, err := r.leaderConn.renew(ctx, leader, request{Node: r.Name, Now: begun.Wall, Seen: r.Store.Exchange(0), Quarantined: quarantined})
	if err != nil {
		return err
	}
	r.Store.Exchange(told.Seen)
	return r.note(begun, told)
}

// note takes in the leader's response to a request that was made at begun.
func (r *Renewer) note(begun lease.Moment, told answer) error {
	r.Clock.Note(lease.Exchange(begun, r.Clock.Moment(), told.Renewed, told.Clock), begun)
	if told.Revoked {
		return errRevoked
	}
	return nil
}
