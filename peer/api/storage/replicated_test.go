package storage

import (
	"context"
	"time"

	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/wait"
	kstorage "k8s.io/apiserver/pkg/storage"

	"shoal/consensus"
	"shoal/consensus/store"
	"shoal/internal/testkit/polling"
)

// Upstream's suite was written for one etcd member, so it expects even Stats and reads at resourceVersion 0 to show the last write. Here a
// replica serves those, and it lags when the write went through another peer, as after an election. The methods in this file therefore
// return only when every replica of an upstreamEnv has applied the write.

func (p *pods) Create(ctx context.Context, key string, obj, out runtime.Object, ttl uint64) error {
	return p.replicated(ctx, p.Storage.Create(ctx, key, obj, out, ttl))
}

func (p *pods) Delete(ctx context.Context, key string, out runtime.Object, preconditions *kstorage.Preconditions,
	validate kstorage.ValidateObjectFunc, suggestion runtime.Object, opts kstorage.DeleteOptions) error {
	return p.replicated(ctx, p.Storage.Delete(ctx, key, out, preconditions, validate, suggestion, opts))
}

func (p *pods) GuaranteedUpdate(ctx context.Context, key string, out runtime.Object, ignoreNotFound bool,
	preconditions *kstorage.Preconditions, update kstorage.UpdateFunc, suggestion runtime.Object) error {
	return p.replicated(ctx, p.Storage.GuaranteedUpdate(ctx, key, out, ignoreNotFound, preconditions, update, suggestion))
}

// replicated waits, after a write that succeeded, until each shard's replicas have reached the most advanced one.
func (p *pods) replicated(ctx context.Context, written error) error {
	if written != nil || p.followers == nil {
		return written
	}
	hosts := append([]*consensus.Host{p.replica}, p.followers...)
	for shard := range uint64(severalShards.shards + 1) {
		applied := func(host *consensus.Host) store.Revision {
			if view, here := host.Local(shard); here {
				return view.Revision()
			}
			return 0
		}
		var newest store.Revision
		for _, host := range hosts {
			newest = max(newest, applied(host))
		}
		for _, host := range hosts {
			reached := func(context.Context) (bool, error) { return applied(host) >= newest, nil }
			if err := wait.PollUntilContextTimeout(context.WithoutCancel(ctx), time.Millisecond, polling.Timeout(), true, reached); err != nil {
				return err
			}
		}
	}
	return nil
}
