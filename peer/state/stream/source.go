package stream

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"shoal/consensus"
	"shoal/consensus/shardmap"
	"shoal/consensus/store"
	"shoal/peer/state/feed"
)

// ErrNotFed is the error for a key that guests do not receive, and for every write.
var ErrNotFed = errors.New("a guest has no access to the store")

// barrierTimeout bounds a linearizable read whose context does not.
const barrierTimeout = 5 * time.Second

// replica returns a topic's replica. The client subscribes to a topic when it is first read. The caller holds the lock.
func (c *Client) replica(id topicID) *replica {
	if c.replicas[id] == nil {
		c.replicas[id] = newReplica(id)
		if c.conn != nil {
			poke(c.conn.wake)
		}
	}
	return c.replicas[id]
}

func (c *Client) replicaOf(shard uint64, key string) (*replica, error) {
	for i := range kinds {
		if id := (topicID{Shard: uint8(shard), Kind: kindID(i)}); shard <= store.MaxShard && id.valid() && id.kind().covers(key) {
			c.mu.Lock()
			defer c.mu.Unlock()
			return c.replica(id), nil
		}
	}
	return nil, fmt.Errorf("%w: %s is not among what it receives", ErrNotFed, key)
}

// readable waits until the replica of a key may be read at a level.
func (c *Client) readable(ctx context.Context, shard uint64, key string, level consensus.ReadLevel) (*replica, error) {
	r, err := c.replicaOf(shard, key)
	switch {
	case err != nil:
		return nil, err
	case r.id.kind().names:
		return nil, fmt.Errorf("%w: it reads %s through the API", ErrNotFed, key)
	case level == consensus.Linearizable:
		ctx, cancel := context.WithTimeout(ctx, barrierTimeout)
		defer cancel()
		return r, c.call(ctx, r, request{Verb: barrier})
	}
	return r, await(ctx, &c.mu, &r.changed, func() bool { return r.listed })
}

// Get implements feed.Source. A local read waits until its topic has arrived once. A linearizable read needs a feeder with quorum.
func (c *Client) Get(ctx context.Context, shard uint64, key string, level consensus.ReadLevel) (store.KV, bool, store.Revision, error) {
	r, err := c.readable(ctx, shard, key, level)
	if err != nil {
		return store.KV{}, false, 0, err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	kv := r.kv(strings.TrimPrefix(key, r.id.kind().prefix))
	return kv, kv.Mod != 0, r.version, nil
}

// List implements feed.Source, for a prefix and a filter. Of pods it has the guest's own, and those of the namespaces in the last Filter.Either.
func (c *Client) List(ctx context.Context, shard uint64, opts consensus.ListOptions, level consensus.ReadLevel) (consensus.ListResult, error) {
	if opts.Start != "" || opts.End != "" || opts.Limit != 0 || opts.At != 0 || opts.Reverse || opts.CountOnly {
		return consensus.ListResult{}, fmt.Errorf("%w: it lists only whole prefixes", ErrNotFed)
	}
	r, err := c.readable(ctx, shard, opts.Prefix, level)
	if err == nil && r.id.Kind == kindPods && opts.Filter.Either != nil {
		err = c.selectPods(ctx, r, opts.Filter.Either.Prefixes)
	}
	if err != nil {
		return consensus.ListResult{}, err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	return r.list(opts.Prefix), nil
}

// selectPods needs no feeder if the replica has the namespaces already.
func (c *Client) selectPods(ctx context.Context, r *replica, prefixes []string) error {
	namespaces, more := make([]string, len(prefixes)), false
	c.mu.Lock()
	for i, prefix := range prefixes {
		namespaces[i], _ = feed.NameOf(prefix, feed.Pods)
		_, has := slices.BinarySearch(r.namespaces, namespaces[i])
		more = more || !has
	}
	c.mu.Unlock()
	if !more {
		return nil
	}
	return c.call(ctx, r, request{Verb: selectPods, Namespaces: namespaces})
}

// Watch implements feed.Source. It stays across feeders, and while there is none. Events have no Prev.
func (c *Client) Watch(ctx context.Context, shard uint64, opts consensus.WatchOptions) (*consensus.Watch, error) {
	r, err := c.replicaOf(shard, opts.Prefix)
	if err != nil {
		return nil, err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	at := opts.After
	if at == 0 {
		at = r.version
	}
	return consensus.NewWatch(ctx, func(ctx context.Context) (events []store.Event, err error) {
		for len(events) == 0 {
			if err := await(ctx, &c.mu, &r.changed, func() bool { return r.version != at }); err != nil {
				return nil, err
			}
			c.mu.Lock()
			since, ok := r.since(at, opts.Prefix)
			events, at = since, r.version
			c.mu.Unlock()
			if !ok {
				return nil, consensus.ErrSlowWatcher
			}
			if opts.After != 0 { // a watch from now on follows no list, and wants changes only
				events = append(events, store.Event{Progress: true, Revision: at})
			}
		}
		return events, nil
	}), nil
}

// Shards implements feed.Source.
func (c *Client) Shards() (shards []uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if r := c.replica(topicID{Kind: kindShards}); r.listed {
		for key := range r.items {
			if shard, err := strconv.ParseUint(key, 10, 8); err == nil {
				shards = append(shards, shard)
			}
		}
	}
	slices.Sort(shards)
	return shards
}

// ShardsRead implements feed.Source.
func (c *Client) ShardsRead() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.replica(topicID{Kind: kindShards}).listed
}

// ShardsChanged implements feed.Source.
func (c *Client) ShardsChanged() <-chan struct{} {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.replica(topicID{Kind: kindShards}).changed.wait()
}

// DataShards implements feed.Source.
func (c *Client) DataShards(ctx context.Context) ([]uint64, error) {
	if _, err := c.readable(ctx, consensus.MetaShard, shardmap.Prefix, consensus.Linearizable); err != nil {
		return nil, fmt.Errorf("list the shards: %w", err)
	}
	return feed.DataShards(c), nil
}

// AwaitReplica implements feed.Source. A guest has no replica to wait for.
func (c *Client) AwaitReplica(context.Context, uint64) error { return nil }

// Local implements records.Store.
func (c *Client) Local(uint64) (consensus.View, bool) { return consensus.View{}, false }

// Propose implements records.Store, and always fails.
func (c *Client) Propose(context.Context, uint64, store.Transaction) (store.Result, error) {
	return store.Result{}, ErrNotFed
}
