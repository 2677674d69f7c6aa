package storage

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"shoal/consensus"
	"shoal/consensus/shardmap"
	"shoal/consensus/store"
	"shoal/peer/state/feed"
)

const (
	// rememberFor is how long a peer without a replica of the meta shard caches a record. It must be well below the hour for which
	// records.SettleNamespaces keeps the record of a deleted namespace.
	rememberFor = time.Minute
	// settleFor is how long a new data shard gets no namespaces. By then every peer knows the shard, so every watch across namespaces
	// includes it before its first event.
	settleFor = 10 * time.Second
	// quorumTimeout is how long the directory waits for a shard's quorum before it does without the shard.
	quorumTimeout = 2 * time.Second
)

var _ Shards = (*Directory)(nil)

// Directory finds the shards of namespaces in the meta shard's records, and writes
// the records of new ones.
type Directory struct {
	host  *consensus.Host
	limit Limit // may be nil

	mu    sync.Mutex
	known map[string]knownShard
}

type knownShard struct {
	shard uint64
	until time.Time
}

// NewDirectory returns the directory of the host's cluster.
func NewDirectory(host *consensus.Host) *Directory {
	return &Directory{host: host, known: map[string]knownShard{}}
}

// Locate returns the recorded shard of a namespace. For a namespace that does not exist, it returns a shard by a hash of the name. On a
// peer with a replica of the meta shard, reading a record costs no round trip. An existing namespace is found without a quorum.
func (d *Directory) Locate(ctx context.Context, namespace string) (uint64, error) {
	if view, here := d.host.Local(consensus.MetaShard); here {
		if kv, found := view.Get(shardmap.NamespaceKey(namespace)); found {
			return decodeRecord(kv)
		}
	} else if shard, ok := d.recall(namespace); ok {
		return shard, nil
	}
	var kv store.KV
	var found bool
	err := d.readMeta(ctx, func(ctx context.Context, level consensus.ReadLevel) (usable bool, err error) {
		kv, found, _, err = d.host.Get(ctx, consensus.MetaShard, shardmap.NamespaceKey(namespace), level)
		// A stale replica may lack a new namespace, and a deleted one may have been re-created in another shard.
		return found && kv.Expires == 0, err
	})
	if err != nil {
		return 0, fmt.Errorf("find the shard of namespace %s: %w", namespace, err)
	}
	if found {
		shard, err := decodeRecord(kv)
		if err == nil {
			d.remember(namespace, shard)
		}
		return shard, err
	}
	return d.locateUnrecorded(ctx, namespace)
}

// locateUnrecorded returns the shard that a name hashes to. If that shard is down and the namespace does not exist, another shard answers
// for it: a client that looks for its objects before it creates the namespace must find none, instead of an outage.
func (d *Directory) locateUnrecorded(ctx context.Context, namespace string) (uint64, error) {
	shards, err := d.dataShards(ctx)
	hashed := shardmap.Map{DataShards: shards}.ShardFor(namespace)
	if err != nil || !d.host.AppearsLost(hashed) {
		return hashed, err
	}
	_, exists, _, err := d.host.Get(ctx, consensus.MetaShard, feed.Namespaces+namespace, consensus.Linearizable)
	if err != nil || exists {
		return hashed, err
	}
	up := prefer(shards, func(shard uint64) bool { return !d.host.AppearsLost(shard) })
	return shardmap.Map{DataShards: up}.ShardFor(namespace), nil
}

// All lists the data shards. The API requires a namespace for every object of a namespaced resource, so none of them is in the meta shard.
func (d *Directory) All(ctx context.Context) ([]uint64, error) {
	return d.dataShards(ctx)
}

// Choose gives a new namespace the data shard with the fewest namespaces, among those that have a quorum and are not full. A name that is
// still recorded gets its old shard back.
func (d *Directory) Choose(ctx context.Context, namespace string) (store.Condition, store.Op, error) {
	key := shardmap.NamespaceKey(namespace)
	records, err := d.list(ctx, shardmap.NamespacePrefix)
	if err != nil {
		return store.Condition{}, store.Op{}, fmt.Errorf("choose the shard of namespace %s: %w", namespace, err)
	}
	load := map[uint64]int{}
	for _, kv := range records {
		_, shard, ok := shardmap.DecodeNamespace(kv.Key, kv.Value)
		if !ok {
			continue
		}
		if kv.Key == key {
			return store.Condition{Key: key, Revision: kv.Mod}, store.Op{Key: key, Value: kv.Value}, nil
		}
		load[shard]++
	}
	shards, err := d.settledShards(ctx)
	if err != nil {
		return store.Condition{}, store.Op{}, err
	}
	shards = d.withQuorum(ctx, shards)
	if d.limit != nil {
		full := d.limit.Full(ctx)
		shards = prefer(shards, func(shard uint64) bool { return !full[shard] })
	}
	shard := shardmap.Map{DataShards: leastLoaded(shards, load)}.ShardFor(namespace)
	return store.Condition{Key: key}, store.Op{Key: key, Value: shardmap.EncodeNamespace(shard)}, nil
}

// withQuorum returns the shards that confirm a read, or all shards if none does.
func (d *Directory) withQuorum(ctx context.Context, shards []uint64) []uint64 {
	ctx, cancel := context.WithTimeout(ctx, quorumTimeout)
	defer cancel()
	confirmed := make([]bool, len(shards))
	var probes sync.WaitGroup
	for i, shard := range shards {
		if d.host.AppearsLost(shard) {
			continue
		}
		probes.Go(func() {
			_, _, _, err := d.host.Get(ctx, shard, "/", consensus.Linearizable)
			confirmed[i] = err == nil
		})
	}
	probes.Wait()
	return prefer(shards, func(shard uint64) bool { return confirmed[slices.Index(shards, shard)] })
}

// prefer returns the good shards, or all shards if none is good.
func prefer(shards []uint64, good func(shard uint64) bool) []uint64 {
	preferred := slices.DeleteFunc(slices.Clone(shards), func(shard uint64) bool { return !good(shard) })
	if len(preferred) == 0 {
		return shards
	}
	return preferred
}

// leastLoaded are the shards that hold the fewest namespaces.
func leastLoaded(shards []uint64, load map[uint64]int) []uint64 {
	var least []uint64
	for _, shard := range shards {
		switch {
		case len(least) == 0 || load[shard] < load[least[0]]:
			least = []uint64{shard}
		case load[shard] == load[least[0]]:
			least = append(least, shard)
		}
	}
	return least
}

func (d *Directory) dataShards(ctx context.Context) ([]uint64, error) {
	made, err := d.shardsMade(ctx)
	return slices.Sorted(maps.Keys(made)), err
}

// settledShards returns the data shards that may get namespaces: the initial ones, and those that were added at least settleFor ago.
// Initialization records its shards in a single transaction, so their revisions are consecutive.
func (d *Directory) settledShards(ctx context.Context) ([]uint64, error) {
	made, err := d.shardsMade(ctx)
	if err != nil {
		return nil, err
	}
	first, now := slices.Min(slices.Collect(maps.Keys(made))), d.host.Now()
	founding := made[first]
	for shard, at := range made {
		founded := at == founding+store.Tick*store.Revision(shard-first)
		if !founded && now.Time().Sub(at.Time()) < settleFor {
			delete(made, shard)
		}
	}
	return slices.Sorted(maps.Keys(made)), nil
}

// shardsMade returns the revision at which each data shard was recorded.
func (d *Directory) shardsMade(ctx context.Context) (map[uint64]store.Revision, error) {
	assignments, err := d.list(ctx, shardmap.Prefix)
	if err != nil {
		return nil, fmt.Errorf("list the shards: %w", err)
	}
	made := map[uint64]store.Revision{}
	for _, kv := range assignments {
		shard, err := strconv.ParseUint(strings.TrimPrefix(kv.Key, shardmap.Prefix), 10, 64)
		if err == nil && shard != consensus.MetaShard {
			made[shard] = kv.Create
		}
	}
	if len(made) == 0 {
		return nil, fmt.Errorf("%w: the meta shard records no data shards", consensus.ErrUnknownShard)
	}
	return made, nil
}

// list reads the meta shard's keys with a prefix, from the local replica if there
// is one.
func (d *Directory) list(ctx context.Context, prefix string) ([]store.KV, error) {
	if view, here := d.host.Local(consensus.MetaShard); here {
		var kvs []store.KV
		view.Ascend(prefix, func(kv store.KV) bool {
			kvs = append(kvs, kv)
			return true
		})
		return kvs, nil
	}
	var result consensus.ListResult
	err := d.readMeta(ctx, func(ctx context.Context, level consensus.ReadLevel) (usable bool, err error) {
		result, err = d.host.List(ctx, consensus.MetaShard, consensus.ListOptions{Prefix: prefix}, level)
		return len(result.KVs) > 0, err
	})
	return result.KVs, err
}

// readMeta reads the meta shard linearizably. Without a quorum it takes what any replica has, as a peer with a replica always does, provided
// that read reports the stale result as usable.
func (d *Directory) readMeta(ctx context.Context, read func(context.Context, consensus.ReadLevel) (usable bool, err error)) error {
	briefly := func(level consensus.ReadLevel) (bool, error) {
		ctx, cancel := context.WithTimeout(ctx, quorumTimeout)
		defer cancel()
		return read(ctx, level)
	}
	if !d.host.AppearsLost(consensus.MetaShard) {
		if _, err := briefly(consensus.Linearizable); err == nil {
			return nil
		}
	}
	if usable, err := briefly(consensus.Local); usable && err == nil {
		return nil
	}
	_, err := read(ctx, consensus.Linearizable)
	return err
}

func (d *Directory) recall(namespace string) (uint64, bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	known, ok := d.known[namespace]
	if ok && time.Now().After(known.until) {
		delete(d.known, namespace)
		return 0, false
	}
	return known.shard, ok
}

func (d *Directory) remember(namespace string, shard uint64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.known[namespace] = knownShard{shard: shard, until: time.Now().Add(rememberFor)}
}

func decodeRecord(kv store.KV) (uint64, error) {
	_, shard, ok := shardmap.DecodeNamespace(kv.Key, kv.Value)
	if !ok {
		return 0, fmt.Errorf("unreadable record %s in the meta shard", kv.Key)
	}
	return shard, nil
}
