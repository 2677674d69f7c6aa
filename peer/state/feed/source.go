package feed

import (
	"context"

	"shoal/consensus"
	"shoal/consensus/store"
)

// Source is where a peer reads the store from: *consensus.Host on a full peer, and *stream.Client on a guest, which holds only what its node needs.
// The methods are documented at consensus.Host.
type Source interface {
	Get(ctx context.Context, shard uint64, key string, level consensus.ReadLevel) (kv store.KV, found bool, at store.Revision, err error)
	List(ctx context.Context, shard uint64, opts consensus.ListOptions, level consensus.ReadLevel) (consensus.ListResult, error)
	Watch(ctx context.Context, shard uint64, opts consensus.WatchOptions) (*consensus.Watch, error)

	Shards() []uint64
	ShardsRead() bool
	ShardsChanged() <-chan struct{}
	DataShards(ctx context.Context) ([]uint64, error)
	AwaitReplica(ctx context.Context, shard uint64) error
}
