package consensus

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"shoal/consensus/store"
)

// clock is a hybrid logical clock: the wall clock, raised to at least every revision that this host has seen.
type clock struct {
	seen   atomic.Int64
	wall   func() time.Time
	offset func(ctx context.Context) (time.Duration, bool)
}

// Now is the hybrid logical clock: at or above every revision this host has seen,
// and the wall clock; its shard bits are zero.
func (c *clock) Now() store.Revision {
	wall := store.At(c.wall())
	seen := store.Revision(c.seen.Load())
	if rest := seen % store.Tick; rest != 0 {
		seen += store.Tick - rest
	}
	return max(wall, seen)
}

func (c *clock) observe(rev store.Revision) {
	for {
		seen := c.seen.Load()
		if int64(rev) <= seen {
			return
		}
		if c.seen.CompareAndSwap(seen, int64(rev)) {
			return
		}
	}
}

// hearsay bounds how far ahead of the wall clock a revision from Exchange may be. The bound is generous, because a cluster that was created
// with a fast clock keeps its high revisions. It exists so that a faulty peer cannot exhaust the range of revisions.
const hearsay = 365 * 24 * time.Hour

// Exchange observes the highest revision that another peer has seen, and returns the highest that this host has seen. Once all peers have
// observed an existing revision, admit accepts stamps up to it, even if it is hours ahead of the wall clock.
func (c *clock) Exchange(seen store.Revision) store.Revision {
	if seen <= store.At(c.wall().Add(hearsay)) {
		c.observe(seen)
	}
	return store.Revision(c.seen.Load())
}

// fit returns an error if this peer's clock is too far from the other peers' to stamp transactions.
func (c *clock) fit(ctx context.Context) error {
	if ahead, ok := c.offset(ctx); ok {
		if err := store.CheckOffset(ahead); err != nil {
			return fmt.Errorf("it is %w", err)
		}
	}
	return nil
}

// admit refuses a stamp from elsewhere that is further ahead than the allowed clock skew. It compares with the peers' median time if that
// is known, so that a host with a slow clock does not refuse every other peer's stamps.
func (c *clock) admit(ctx context.Context, stamp store.Revision) error {
	wall := c.wall()
	if ahead, ok := c.offset(ctx); ok {
		wall = wall.Add(-ahead)
	}
	if limit := max(c.Now(), store.At(wall.Add(store.MaxAhead))); stamp > limit {
		return fmt.Errorf("%w: a stamp is %v ahead of this peer", ErrClockSkew, stamp.Time().Sub(wall).Round(time.Millisecond))
	}
	return nil
}
