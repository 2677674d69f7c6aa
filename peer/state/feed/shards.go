package feed

import (
	"context"
	"slices"
	"time"

	"shoal/consensus"
	"shoal/consensus/shardmap"
)

// DataShards returns the data shards that this peer knows of.
func DataShards(host Source) []uint64 {
	var data []uint64
	for _, shard := range host.Shards() {
		if shard != consensus.MetaShard {
			data = append(data, shard)
		}
	}
	return data
}

// AwaitDataShards waits until this peer has read the list of data shards. Its local replicas are only some of them, and the objects of the others
// must not look deleted. It fails only if ctx is canceled.
func AwaitDataShards(ctx context.Context, host Source) ([]uint64, error) {
	err := poll(ctx, func() bool { return host.ShardsRead() && len(DataShards(host)) > 0 })
	return DataShards(host), err
}

// NewDataShards calls start once for each data shard that is not in known, now or later, until ctx is canceled.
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

// locateTimeout bounds ShardOf.
const locateTimeout = time.Second

// ShardOf reads the shard of a namespace from any replica of the meta shard.
func ShardOf(ctx context.Context, host Source, namespace string) (shard uint64, found bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, locateTimeout)
	defer cancel()
	kv, found, _, err := host.Get(ctx, consensus.MetaShard, shardmap.NamespaceKey(namespace), consensus.Local)
	if err != nil || !found {
		return 0, false, err
	}
	_, shard, found = shardmap.DecodeNamespace(kv.Key, kv.Value)
	return shard, found, nil
}
