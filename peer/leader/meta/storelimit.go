package meta

import (
	"context"
	"time"

	"shoal/internal/rules/guest"
	"shoal/peer/state/storelimit"
	"shoal/placement"
)

// adjustEvery is how often the automatic limit of the store is compared with the nodes' memory.
const adjustEvery = 30 * time.Second

// smallestMemory returns the memory capacity of the smallest full peer in bytes, or 0 if no Node reports one. A witness has no Node.
func smallestMemory(nodes []*placement.Node) (smallest int64) {
	for _, node := range nodes {
		if node.Object == nil || node.Object.Labels[guest.Label] != "" {
			continue
		}
		if memory := node.Object.Status.Capacity.Memory().Value(); memory > 0 && (smallest == 0 || memory < smallest) {
			smallest = memory
		}
	}
	return smallest
}

// adjustStoreLimit keeps the automatic limit of the store up to date, until ctx is canceled. It has its own goroutine, because it may wait
// for data shards.
func (l *Leader) adjustStoreLimit(ctx context.Context) error {
	ticker := time.NewTicker(time.Second)
	defer ticker.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-ticker.C:
		}
		smallest := l.smallestMemory.Load()
		if smallest == 0 {
			continue
		}
		ticker.Reset(adjustEvery)
		if err := storelimit.Adjust(ctx, l.Host, l.Records, smallest); err != nil && ctx.Err() == nil {
			l.Log.Warn("could not adjust the automatic store limit", "error", err)
		}
	}
}
