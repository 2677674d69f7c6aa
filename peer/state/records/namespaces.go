package records

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"path"
	"strings"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"

	"shoal/consensus"
	"shoal/consensus/shardmap"
	"shoal/consensus/store"
	"shoal/internal/sleep"
	"shoal/peer/state/feed"
)

const (
	// forgetShardAfter is how long the shard record of a deleted namespace outlasts its last object. A namespace that is re-created within that
	// time gets the same shard, so a peer that has cached the old record is still right.
	forgetShardAfter = time.Hour
	// A shard's records are settled when a namespace changes, but at least settlePause apart, and otherwise every settleEvery.
	settlePause = 10 * time.Second
	settleEvery = 10 * time.Minute
)

// SettleNamespaces keeps the shard records of namespaces in agreement with the objects of a data shard, until ctx is canceled. The shard's
// leader runs it.
//
// A namespace whose finalizer is removed leaves objects behind. Its record stays for as long as they do, so they are reachable when the
// namespace is created again.
func (r *Records) SettleNamespaces(ctx context.Context, shard uint64, log *slog.Logger) {
	changed := make(chan struct{}, 1)
	again := func() {
		select {
		case changed <- struct{}{}:
		default:
		}
	}
	var following sync.WaitGroup
	defer following.Wait()
	following.Go(func() { r.follow(ctx, feed.Namespaces, again) })
	for {
		if err := r.settleNamespaces(ctx, shard, log); err != nil {
			log.Debug("cannot settle the shard records of deleted namespaces, trying again", "shard", shard, "error", err)
			again()
		}
		if sleep.For(ctx, settlePause) != nil {
			return
		}
		select {
		case <-ctx.Done():
			return
		case <-changed:
		case <-time.After(settleEvery):
		}
	}
}

// namespaceOf returns the namespace of an object's key in a data shard.
func namespaceOf(key string) string { return path.Base(path.Dir(key)) }

// settleNamespaces reads the objects before the records. A record that names another shard is then newer than the objects, so they are leftovers.
func (r *Records) settleNamespaces(ctx context.Context, shard uint64, log *slog.Logger) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	_, _, revision, err := r.host.Get(ctx, shard, "/", consensus.Linearizable)
	view, here := r.host.Local(shard)
	if err != nil || !here || view.Revision() < revision {
		return errors.Join(errors.New("the local replica is not current"), err)
	}
	used := map[string]bool{}
	view.Ascend(feed.Registry, func(kv store.KV) bool {
		if kv.Expires == 0 { // an Event goes by itself
			used[namespaceOf(kv.Key)] = true
		}
		return true
	})
	list, err := r.host.List(ctx, consensus.MetaShard, consensus.ListOptions{Prefix: shardmap.NamespacePrefix}, consensus.Linearizable)
	if err != nil {
		return err
	}
	existing, err := r.list(ctx, feed.Namespaces, consensus.Linearizable)
	if err != nil {
		return err
	}
	records, unrecorded := list.KVs, maps.Clone(used)
	for _, record := range records {
		delete(unrecorded, strings.TrimPrefix(record.Key, shardmap.NamespacePrefix))
	}
	for name := range unrecorded { // For 0.7: it lets the record expire, whatever the shard has.
		records = append(records, store.KV{Key: shardmap.NamespaceKey(name), Value: shardmap.EncodeNamespace(shard)})
	}
	for _, record := range records {
		name, recorded, ok := shardmap.DecodeNamespace(record.Key, record.Value)
		_, exists := existing[name]
		switch {
		case ok && recorded != shard && used[name]:
			log.Warn("deleting the unreachable leftovers of a deleted namespace; their volumes are retained", "namespace", name, "shard", shard)
			err = errors.Join(err, r.purge(ctx, view, shard, name, recorded))
		case ok && recorded == shard && !exists && (record.Mod == 0 || used[name] == (record.Expires != 0)):
			err = errors.Join(err, r.keepRecord(ctx, name, record, used[name]))
		}
	}
	return err
}

// keepRecord writes the record of a namespace that does not exist: for good, or to expire.
func (r *Records) keepRecord(ctx context.Context, namespace string, record store.KV, forGood bool) error {
	op := store.Op{Key: record.Key, Value: record.Value}
	if !forGood {
		op.Expires = r.after(forgetShardAfter)
	}
	conditions := []store.Condition{{Key: record.Key, Revision: record.Mod}, {Key: feed.Namespaces + namespace}}
	return r.commit(ctx, consensus.MetaShard, store.Transaction{Conditions: conditions, Ops: []store.Op{op}})
}

func (r *Records) commit(ctx context.Context, shard uint64, tx store.Transaction) error {
	result, err := r.host.Propose(ctx, shard, tx)
	if err == nil && !result.OK {
		return fmt.Errorf("%s has changed meanwhile", tx.Conditions[0].Key)
	}
	return err
}

// purge deletes the objects of a namespace whose name belongs to another shard by now. No request reaches them, but they still run and grant
// permissions. The volumes of their claims get the reclaim policy Retain first, because no user has asked for this deletion now.
func (r *Records) purge(ctx context.Context, view store.View, shard uint64, namespace string, current uint64) error {
	var leftovers []store.KV
	view.Ascend(feed.Registry, func(kv store.KV) bool {
		if namespaceOf(kv.Key) == namespace {
			leftovers = append(leftovers, kv)
		}
		return true
	})
	for _, kv := range leftovers {
		if strings.HasPrefix(kv.Key, feed.Registry+"persistentvolumeclaims/") {
			if err := r.retainVolumeOf(ctx, kv); err != nil {
				return err
			}
		}
	}
	for _, kv := range leftovers {
		if err := r.purgeKey(ctx, shard, kv, current); err != nil {
			return err
		}
	}
	return nil
}

// purgeKey deletes a leftover. Watchers know objects by name, so it writes an object of that name in the namespace's current shard again.
func (r *Records) purgeKey(ctx context.Context, shard uint64, kv store.KV, current uint64) error {
	if _, _, _, err := r.host.Get(ctx, current, kv.Key, consensus.Linearizable); err != nil {
		return err // the second write would fail
	}
	unchanged := []store.Condition{{Key: kv.Key, Revision: kv.Mod}}
	if err := r.commit(ctx, shard, store.Transaction{Conditions: unchanged, Ops: []store.Op{{Key: kv.Key, Delete: true}}}); err != nil {
		return err
	}
	namesake, found, _, err := r.host.Get(ctx, current, kv.Key, consensus.Linearizable)
	if err != nil || !found {
		return err
	}
	// The store ignores a write that changes nothing, so the expiry changes and changes back. After a conflict, another write has done it.
	_, err = r.host.Propose(ctx, current, store.Transaction{
		Conditions: []store.Condition{{Key: kv.Key, Revision: namesake.Mod}},
		Ops: []store.Op{
			{Key: kv.Key, Value: namesake.Value, Expires: r.after(forgetShardAfter)}, {Key: kv.Key, Value: namesake.Value, Expires: namesake.Expires},
		},
	})
	return err
}

// retainVolumeOf treats the volume of a stored claim like those of a shard that is given up.
func (r *Records) retainVolumeOf(ctx context.Context, kv store.KV) error {
	object, err := feed.Decode(kv.Value, kv.Mod)
	claim, ok := object.(*corev1.PersistentVolumeClaim)
	if err != nil || !ok {
		return errors.Join(fmt.Errorf("%s is no claim", kv.Key), err)
	}
	stored, found, err := r.get(ctx, feed.Volumes+claim.Spec.VolumeName, consensus.Linearizable)
	if err != nil || !found {
		return err
	}
	object, err = feed.Decode(stored.Value, stored.Mod)
	if pv, ok := object.(*corev1.PersistentVolume); !ok || pv.Spec.ClaimRef == nil || pv.Spec.ClaimRef.UID != claim.UID {
		return err
	}
	plan := Emptying{Namespaces: []string{claim.Namespace}}
	if err := plan.retain(stored); err != nil || len(plan.Volumes) == 0 {
		return err
	}
	return r.commit(ctx, consensus.MetaShard, plan.Transaction)
}
