package consensus

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// handOverTimeout bounds handing over all leaderships, and handOverEvery is how often that is asked for again.
	handOverTimeout = 5 * time.Second
	handOverEvery   = 100 * time.Millisecond
	// headStart is how long a voter has to say that it can lead before the next one is asked, too. A host without power does not refuse: it says
	// nothing. Asking all at once would give every shard to the nearest.
	headStart = 50 * time.Millisecond
)

// TransferLeadership asks the shard's leader, which must be this host's replica, to
// hand over to the peer's voting replica, and waits until this host does not lead
// any more. raft may lose a transfer, so it is asked for again until ctx ends.
func (g *groups) TransferLeadership(ctx context.Context, shard uint64, peer string) error {
	for {
		r, here := g.replicas.get(shard)
		if !here {
			return nil
		}
		info, changed := r.raft.leaders.get(shard)
		if !leads(info) {
			return nil
		}
		to := uint64(0)
		for id, at := range r.voters() {
			if at == peer {
				to = id
			}
		}
		if to == 0 {
			return fmt.Errorf("shard %d: peer %s holds no vote", shard, peer)
		}
		if err := r.raft.nh.RequestLeaderTransfer(r.shard, to); err != nil {
			g.cfg.Logger.Debug("leadership transfer", "shard", shard, "error", err)
		}
		select {
		case <-ctx.Done():
			return fmt.Errorf("shard %d: leadership was not taken over: %w", shard, ctx.Err())
		case <-changed:
		case <-time.After(5 * g.cfg.RTT):
		}
	}
}

// HandOver transfers leaderships until none is left, there is nobody to take them,
// or ctx ends. A transfer may be lost without a trace, so it is asked for again. The
// host goes on serving.
func (g *groups) HandOver(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, handOverTimeout)
	defer cancel()
	for g.offerAll(ctx) {
		select {
		case <-ctx.Done():
			g.cfg.Logger.Warn("no peer took over this peer's leaderships before the timeout")
			return
		case <-time.After(handOverEvery):
		}
	}
}

// offerAll asks once for the transfer of each shard that this host leads, and reports whether any had a successor.
func (g *groups) offerAll(ctx context.Context) bool {
	var offered atomic.Bool
	var all sync.WaitGroup
	for _, r := range g.replicas.all() {
		if !r.leads() {
			continue
		}
		all.Go(func() {
			if to, ok := g.successor(ctx, r); ok && r.raft.nh.RequestLeaderTransfer(r.shard, to) == nil {
				offered.Store(true)
			}
		})
	}
	all.Wait()
	return offered.Load()
}

// successor picks a voter on another peer that runs and can take over leadership.
func (g *groups) successor(ctx context.Context, r *replica) (uint64, bool) {
	ctx, cancel := context.WithTimeout(ctx, readAttempt)
	defer cancel()
	var asking sync.WaitGroup
	var chosen atomic.Uint64
	for id, peer := range r.voters() {
		if id == r.id || ctx.Err() != nil {
			continue
		}
		answered := make(chan struct{})
		asking.Go(func() {
			defer close(answered)
			if status, err := g.peers.status(ctx, peer, r.shard); err == nil && status.ReplicaID == id && !status.Declines {
				chosen.CompareAndSwap(0, id)
				cancel()
			}
		})
		select {
		case <-answered:
		case <-ctx.Done():
		case <-time.After(headStart):
		}
	}
	asking.Wait()
	return chosen.Load(), chosen.Load() != 0
}
