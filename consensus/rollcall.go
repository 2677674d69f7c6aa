package consensus

import (
	"context"
	"slices"
	"sync"

	"shoal/consensus/manifest"
)

// A recovery gives up the voters that are down. Those may return as a quorum of the former group, which would serve old data, and acknowledge
// writes that are lost. So a starting host holds a roll call before any of its replicas runs: it asks every peer that it knew whether the
// replicas are still members.

// replicaName identifies a replica in a roll call.
type replicaName struct {
	Shard   uint64 `cbor:"1,keyasint"`
	Replica uint64 `cbor:"2,keyasint"`
}

// standing is what a peer knows about the replicas of a roll call.
type standing struct {
	// Removed is conclusive, because replica IDs are never reused.
	Removed []replicaName `cbor:"1,keyasint,omitempty"`
	// Led are members of a group that has a leader. That group serves already, so waiting for further peers would protect nothing.
	Led []replicaName `cbor:"2,keyasint,omitempty"`
}

// standingOf responds to a roll call. It needs no quorum, and no running replica: the responding host may be in its own roll call.
func (s *replicas) standingOf(names []replicaName) (known standing) {
	for _, name := range names {
		if s.removed(name.Shard, name.Replica) {
			known.Removed = append(known.Removed, name)
			continue
		}
		if report, _ := s.raft.leaders.get(name.Shard); report.LeaderID != 0 && s.owner(name.Shard, name.Replica) != "" {
			known.Led = append(known.Led, name)
		}
	}
	return known
}

// callRoll marks the local replicas that a seed knows to be removed. It returns once each replica's standing is known, or each seed has
// responded or failed.
func (c *reconciler) callRoll(ctx context.Context) {
	var open []replicaName
	for _, d := range c.dir.Replicas() {
		if !d.Removing && !c.dir.Recovering(d.Shard) {
			open = append(open, replicaName{d.Shard, d.Replica})
		}
	}
	if len(open) == 0 {
		return
	}
	ctx, cancel := context.WithCancel(ctx)
	var asking sync.WaitGroup
	defer asking.Wait()
	defer cancel()
	question, responses := call{Verb: verbStanding, Replicas: slices.Clone(open)}, make(chan standing, len(c.cfg.Seeds))
	for _, seed := range c.cfg.Seeds {
		asking.Go(func() { responses <- c.peers.standing(ctx, seed, question) })
	}
	for range c.cfg.Seeds {
		known := <-responses
		open = slices.DeleteFunc(open, func(name replicaName) bool {
			removed := slices.Contains(known.Removed, name)
			if removed {
				c.markRemoved(manifest.Replica{Shard: name.Shard, Replica: name.Replica})
			}
			return removed || slices.Contains(known.Led, name)
		})
		if len(open) == 0 {
			return
		}
	}
}

// standing asks a seed once, and hangs up. A seed that cannot be reached, or does not understand the question, knows nothing.
func (p *peers) standing(ctx context.Context, seed string, question call) standing {
	defer p.drop(seed)
	a, err := p.ask(ctx, seed, question, readAttempt)
	if err != nil || a.Standing == nil {
		return standing{}
	}
	return *a.Standing
}
