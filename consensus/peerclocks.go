package consensus

import (
	"context"
	"slices"
	"time"

	"golang.org/x/sync/semaphore"

	"shoal/consensus/store"
)

const (
	// clockTimeout bounds how long a first stamp waits for other peers' clocks.
	clockTimeout = time.Second
	// clockAge is how long a sample of the peers' clocks stays valid while Config.Offset is unknown.
	clockAge = 10 * time.Second
	// A sample is complete with mediansEnough responses from peers that know the median, so that two outvote a wrong one, or with
	// clocksEnough responses of any kind. Each request costs a TLS handshake: asking all peers would cost every peer a handshake for each
	// peer that starts, and one between every pair of peers after a power outage.
	mediansEnough = 3
	clocksEnough  = 15
	// moreClocksAfter is the interval at which the number of outstanding requests doubles.
	moreClocksAfter = 200 * time.Millisecond
)

// clockReading is a peer's response about its clock.
type clockReading struct {
	// Now is its wall clock, in nanoseconds since 1970.
	Now int64 `cbor:"1,keyasint"`
	// Ahead is how far it is ahead of the peers' median, in nanoseconds, if Known.
	Ahead int64 `cbor:"2,keyasint,omitempty"`
	Known bool  `cbor:"3,keyasint,omitempty"`
}

// peerClocks provides the offset of this host's clock from the other peers'. Config.Offset needs a quorum, so until it is known, peerClocks
// samples the peers directly. Otherwise a host that restarts with a clock hours ahead would raise a shard's revisions that far with its
// first write.
type peerClocks struct {
	cfg   Config
	peers *peers
	// asking is held during a sample. Concurrent callers wait for the result, or until their context is done.
	asking *semaphore.Weighted
	at     time.Time // of the last sample, by the monotonic clock; zero before the first
	wall   time.Time // the same instant by Config.Now, which may have been stepped since
	ahead  time.Duration
	known  bool
}

// ClockAhead returns how far this host's clock is ahead of the peers' median: from Config.Offset if that is known, and otherwise from a
// sample of the other peers' clocks. known is false if no peer responds.
func (c *peerClocks) ClockAhead(ctx context.Context) (ahead time.Duration, known bool) {
	ahead, known = c.cfg.Offset()
	if known || !c.cfg.asksClocks {
		return ahead, known
	}
	if c.asking.Acquire(ctx, 1) != nil {
		return 0, false
	}
	defer c.asking.Release(1)
	if age := time.Since(c.at); c.known && age < clockAge || age < clockTimeout {
		return c.ahead + c.cfg.Now().Round(0).Sub(c.wall) - age, c.known
	}
	c.ahead, c.known = store.AheadOf(sampleClocks(ctx, following(c.cfg.PeerID, c.cfg.Peers()), c.ask))
	c.at, c.wall = time.Now(), c.cfg.Now().Round(0)
	return c.ahead, c.known
}

// following returns the other peers, rotated to start after self, so that different peers ask different peers first.
func following(self string, peers []string) []string {
	i := slices.Index(peers, self)
	if i < 0 {
		return peers
	}
	return slices.Concat(peers[i+1:], peers[:i])
}

// sampleClocks asks a growing number of peers, in order, until enough have responded or clockTimeout expires. ask must return when its
// context is done.
func sampleClocks(ctx context.Context, peers []string, ask func(context.Context, string) *store.ClockOffset) (offsets []store.ClockOffset) {
	ctx, cancel := context.WithTimeout(ctx, clockTimeout)
	defer cancel()
	answers, awaited, medians := make(chan *store.ClockOffset, len(peers)), 0, 0
	askMore := func(n int) {
		for ; n > 0 && len(peers) > 0 && ctx.Err() == nil; n-- {
			go func(peer string) { answers <- ask(ctx, peer) }(peers[0])
			peers, awaited = peers[1:], awaited+1
		}
	}
	more := time.NewTicker(moreClocksAfter)
	defer more.Stop()
	for askMore(mediansEnough); awaited > 0 && medians < mediansEnough && len(offsets) < clocksEnough; {
		select {
		case <-more.C:
			askMore(awaited)
		case offset := <-answers:
			awaited--
			switch {
			case offset == nil:
				askMore(1)
			case offset.Median:
				offsets, medians = append(offsets, *offset), medians+1
			default:
				offsets = append(offsets, *offset)
				askMore(min(2, clocksEnough-len(offsets)-awaited))
			}
		}
	}
	return offsets
}

// ask compares this host's clock with a peer's. It returns nil if the peer is unreachable, or too old to support the request.
func (c *peerClocks) ask(ctx context.Context, peer string) *store.ClockOffset {
	begun, before := time.Now(), c.cfg.Now()
	a, err := c.peers.ask(ctx, peer, call{Verb: verbClock}, clockTimeout)
	if err != nil || a.Clock == nil {
		return nil
	}
	middle := before.Add(time.Since(begun) / 2)
	offset := &store.ClockOffset{Ahead: middle.Sub(time.Unix(0, a.Clock.Now)), Median: a.Clock.Known}
	if a.Clock.Known {
		offset.Ahead += time.Duration(a.Clock.Ahead)
	}
	return offset
}

// reading returns the response to another host's clock request.
func (c *peerClocks) reading() *clockReading {
	ahead, known := c.cfg.Offset()
	return &clockReading{Now: c.cfg.Now().UnixNano(), Ahead: int64(ahead), Known: known}
}
