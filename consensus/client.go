package consensus

import (
	"context"
	"fmt"
	"slices"

	"shoal/consensus/shardmap"
)

// client reads, writes and watches shards, through a local replica or another peer: see attempts.
type client struct {
	cfg      Config
	life     *lifetime
	changed  *signal
	clock    *clock
	replicas *replicas
	routes   *routes
	peers    *peers
	catalog  *catalog
	closers  closers // for Close
	passers  closers // for Pass
	askers   closers // for Reached
	crowds   crowds
}

// DataShards lists the numbers of all data shards, in order, from a linearizable read of the meta shard. Errors: those of List.
func (c *client) DataShards(ctx context.Context) ([]uint64, error) {
	list, err := c.List(ctx, MetaShard, ListOptions{Prefix: shardmap.Prefix}, Linearizable)
	if err != nil {
		return nil, fmt.Errorf("list the shards: %w", err)
	}
	var shards []uint64
	for _, kv := range list.KVs {
		a, err := shardmap.Decode(kv.Key, kv.Value)
		if err != nil {
			return nil, fmt.Errorf("list the shards: %w", err)
		}
		if a.Shard != MetaShard {
			shards = append(shards, a.Shard)
		}
	}
	slices.Sort(shards)
	return shards, nil
}
