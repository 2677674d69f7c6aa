package feed

import (
	"context"
	"slices"

	"shoal/consensus"
)

// DataShards are the numbers of the data shards that this peer knows of.
func DataShards(host Source) []uint64 {
	var data []uint64
	for _, shard := range host.Shards() {
		if shard != consensus.MetaShard {
			data = append(data, shard)
		}
	}
	return data
}

// AwaitDataShards waits until this peer has read which data shards there are: those that it has replicas of are not all of them, and the
// objects of the others must not look as if they were gone. Error: ctx's.
func AwaitDataShards(ctx context.Context, host Source) ([]uint64, error) {
	err := poll(ctx, func() bool { return host.ShardsRead() && len(DataShards(host)) > 0 })
	return DataShards(host), err
}

// NewDataShards calls start for every data shard that this peer learns of and that is not among the known, until ctx ends.
func NewDataShards(ctx context.Context, host Source, known []uint64, start func(shard uint64)) error {
	known = slices.Clone(known)
	for {
		changed := host.ShardsChanged()
		for _, shard := range DataShards(host) {
			if !slices.Contains(known, shard) {
				known = append(known, shard)
				start(shard)
			}
		}
		select {
		case <-ctx.Done():
			return nil
		case <-changed:
		}
	}
}
