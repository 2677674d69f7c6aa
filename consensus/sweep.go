package consensus

import (
	"context"
	"time"

	"shoal/consensus/store"
	"shoal/internal/sysmon"
)

const (
	sweepEvery = time.Second
	sweepBatch = 256
)

// sweepExpired deletes expired keys while the replica leads its shard. Another peer may have set the expiry time, so the leader compares it
// with the median of the peers' clocks, if that is known. The deletion is an ordinary transaction, so every replica deletes at the same
// revision.
func (c *client) sweepExpired(ctx context.Context, r *replica) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-time.After(sysmon.Together(sweepEvery)):
		}
		if !r.leading.Load() {
			continue
		}
		if err := c.sweepOnce(ctx, r); err != nil && ctx.Err() == nil {
			c.cfg.Logger.Debug("could not delete expired keys; will retry", "shard", r.shard, "error", err)
		}
		if err := c.forgetOld(ctx, r); err != nil && ctx.Err() == nil {
			c.cfg.Logger.Debug("could not compact old history; will retry", "shard", r.shard, "error", err)
		}
	}
}

// forgetOld trims the history of an idle shard by writing an empty entry. The history is trimmed only when an entry is applied, so an idle
// shard would otherwise keep it in memory forever. Once the history is empty, forgetOld writes nothing.
func (c *client) forgetOld(ctx context.Context, r *replica) error {
	view, ok := r.view()
	if !ok || view.Oldest() == 0 {
		return nil
	}
	// Wait a quarter longer than the limit, so that each entry trims enough to be worth writing.
	if now := c.clock.Now(); now.Time().Sub(view.Oldest().Time()) < c.cfg.History.Age*5/4 {
		return nil
	}
	_, err := c.Propose(ctx, r.shard, store.Transaction{})
	return err
}

func (c *client) sweepOnce(ctx context.Context, r *replica) error {
	view, ok := r.view()
	if !ok {
		return nil
	}
	ahead, _ := c.cfg.Offset()
	due := view.Due(c.cfg.Now().Add(-ahead).UnixMilli(), sweepBatch)
	for len(due) > 0 {
		var tx store.Transaction
		for _, kv := range due {
			tx.Conditions = append(tx.Conditions, store.Condition{Key: kv.Key, Revision: kv.Mod})
			tx.Ops = append(tx.Ops, store.Op{Key: kv.Key, Delete: true})
		}
		res, err := c.Propose(ctx, r.shard, tx)
		if err != nil || res.OK {
			return err
		}
		// Some were renewed meanwhile: leave them out.
		renewed := map[string]bool{}
		for _, kv := range res.Failed {
			renewed[kv.Key] = true
		}
		kept := due[:0]
		for _, kv := range due {
			if !renewed[kv.Key] {
				kept = append(kept, kv)
			}
		}
		due = kept
	}
	return nil
}
