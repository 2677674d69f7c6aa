package stream

import (
	"context"
	"strconv"
	"sync/atomic"
	"time"

	"golang.org/x/sync/singleflight"

	"shoal/consensus"
	"shoal/consensus/store"
	"shoal/peer/state/feed"
)

// quorumTimeout bounds a linearizable read, and is the interval of checkQuorum.
const quorumTimeout = 2 * time.Second

// quorumReads lets the barriers of all guests share one linearizable read per shard. After an election every guest asks at once, and a feeder whose
// replica is slow would pass each request on to another voter.
type quorumReads struct {
	flights singleflight.Group
	tickets atomic.Uint64
}

type quorumRead struct {
	covers uint64 // the last ticket that was drawn before the read began
	at     store.Revision
}

// confirmedRevision returns a shard's revision from a linearizable read that began after the call.
func (h *hub) confirmedRevision(ctx context.Context, shard uint64) (store.Revision, error) {
	read := func() (any, error) {
		ctx, cancel := context.WithTimeout(h.ctx, quorumTimeout)
		defer cancel()
		covers := h.reads.tickets.Load()
		_, _, at, err := h.Host.Get(ctx, shard, feed.Nodes, consensus.Linearizable)
		return quorumRead{covers: covers, at: at}, err
	}
	for ticket := h.reads.tickets.Add(1); ; {
		select {
		case <-ctx.Done():
			return 0, ctx.Err()
		case result := <-h.reads.flights.DoChan(strconv.FormatUint(shard, 10), read):
			if got := result.Val.(quorumRead); got.covers >= ticket {
				return got.at, result.Err
			}
		}
	}
}

// checkQuorum detects a feeder on the minority side of a partition, which would otherwise serve its guests a stale state for ever.
func (h *hub) checkQuorum() {
	for failures := 0; h.ctx.Err() == nil; {
		ctx, cancel := context.WithTimeout(h.ctx, quorumTimeout)
		if _, _, _, err := h.Host.Get(ctx, consensus.MetaShard, feed.Nodes, consensus.Linearizable); err == nil {
			failures = 0
		} else {
			failures++
		}
		h.isolated.Store(failures > 1)
		<-ctx.Done()
		cancel()
	}
}

// scouts decides how many guests a feeder without quorum tells to look for another feeder. In an election or an overload no feeder has quorum, and
// the handshakes of all guests would prolong that. So few are told at first, and more for each one that has left.
type scouts struct {
	before int // the most guests that the feeder has had since it lost quorum
}

// scoutRound is the number of heartbeats in which each guest is told about once, also if none can leave.
const scoutRound = 60

// next returns the number for one heartbeat.
func (s *scouts) next(isolated bool, guests int) int {
	if !isolated {
		s.before = 0
		return 0
	}
	s.before = max(s.before, guests)
	return 1 + guests/scoutRound + 2*(s.before-guests)
}
