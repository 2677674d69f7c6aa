package adminserver

import (
	"context"
	"errors"
	"fmt"
	"time"

	"shoal/consensus"
	"shoal/internal/sleep"
	"shoal/peer/state/records"
	"shoal/peer/wire/adminapi"
)

// refillTimeout is how long `peer recover --empty` waits for the shard and its default objects.
const refillTimeout = 2 * time.Minute

// PlanEmpty describes what giving up a shard would lose and keep, or why it would be refused.
func (r Recovery) PlanEmpty(ctx context.Context, shard uint64) (*adminapi.EmptyPlan, error) {
	emptying, removed, err := r.readEmptying(ctx, shard)
	if err != nil {
		return nil, err
	}
	plan := &adminapi.EmptyPlan{Shard: shard, Namespaces: emptying.Namespaces}
	for _, pv := range emptying.Volumes {
		plan.Volumes = append(plan.Volumes, adminapi.RetainedVolume{Name: pv.Name, Claim: pv.Spec.ClaimRef.Namespace + "/" + pv.Spec.ClaimRef.Name})
	}
	if err := r.Host.CheckEmpty(ctx, shard, removed); err != nil {
		plan.Refusal = err.Error()
	}
	return plan, nil
}

// readEmptying returns the changes to the meta shard, and a predicate for the peers that were removed from the cluster.
func (r Recovery) readEmptying(ctx context.Context, shard uint64) (records.Emptying, func(peer string) bool, error) {
	if err := r.Belongs(ctx); err != nil {
		return records.Emptying{}, nil, err
	}
	emptying, err := r.Records.PlanEmptying(ctx, shard)
	if err != nil {
		return emptying, nil, fmt.Errorf("read the meta shard: %w", err)
	}
	left, err := r.Records.Left(ctx)
	return emptying, func(peer string) bool {
		_, removed := left[peer]
		return removed
	}, err
}

// RecoverEmpty gives up a shard without replicas. Once that is recorded, the cluster finishes the work even if the caller or this peer exits.
func (r Recovery) RecoverEmpty(ctx context.Context, shard uint64, progress func(string)) error {
	emptying, removed, err := r.readEmptying(ctx, shard)
	if err == nil {
		err = r.Host.RecoverEmpty(ctx, shard, removed, emptying.Transaction)
	}
	if errors.Is(err, consensus.ErrUnknownOutcome) {
		return fmt.Errorf("%w; run the command again", err)
	}
	if err != nil {
		return fmt.Errorf("%w; nothing was changed", err)
	}
	progress(fmt.Sprintf("shard %d is given up, and its volumes are retained; waiting for the empty shard", shard))
	ctx, cancel := context.WithTimeout(ctx, refillTimeout)
	defer cancel()
	err = sleep.Until(ctx, sleep.Poll{Every: 200 * time.Millisecond, Timeout: sleep.Forever}, func() (string, error) {
		return sleep.Unless(r.isRefilled(ctx, shard), "the shard is not ready"), nil
	})
	if err != nil {
		return fmt.Errorf("shard %d is given up, but not ready yet; the cluster continues the work (peer status)", shard)
	}
	progress(fmt.Sprintf("shard %d is ready. To get its namespaces back, see `peer help disaster-recovery`", shard))
	return nil
}

func (r Recovery) isRefilled(ctx context.Context, shard uint64) bool {
	emptied, err := r.Records.Emptied(ctx)
	if _, waiting := emptied[shard]; waiting || err != nil {
		return false
	}
	_, _, _, err = r.Host.Get(ctx, shard, "/", consensus.Linearizable)
	return err == nil
}
