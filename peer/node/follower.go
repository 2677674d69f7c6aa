package node

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/wait"

	"shoal/consensus"
	"shoal/peer/state/feed"
	"shoal/runtime/pods"
)

// confirmTimeout is how long this node waits to confirm, with a majority of every shard, which pods are its own, before it gives room away
// by what its own copies say.
const confirmTimeout = 30 * time.Second

// follower follows the pods that the store has as this node's, and finds out which of them a majority of their shard confirms.
type follower struct {
	host  feed.Source
	name  string // this node's
	bound *dispatcher
	agent *pods.Agent
	// lost is given as long as the store takes this node for lost, which keeps what must not run twice from starting here.
	lost signal
	log  *slog.Logger

	queue *feed.Queue

	hosts hosts // nil on a guest, which is never the only host
	only  *onlyHost
	// renewed is given after each renewal of the lease.
	renewed signal
	// fencing is held while pods are being fenced, and guards leaseExpired.
	fencing      sync.Mutex
	leaseExpired bool

	mu    sync.Mutex
	feeds map[uint64]*feed.Feed // of pods, by shard
}

// Run follows all shards until ctx ends. changed is told which ConfigMaps and Secrets change.
func (f *follower) Run(ctx context.Context, changed func(kind, namespace, name string)) error {
	group, ctx := errgroup.WithContext(ctx)
	group.Go(func() error { return f.apply(ctx) })
	group.Go(func() error {
		f.followHosts(ctx)
		return nil
	})
	group.Go(func() error {
		return feed.NewDataShards(ctx, f.host, nil, func(shard uint64) {
			group.Go(func() error { return f.followShard(ctx, shard) })
			for prefix, kind := range map[string]string{feed.ConfigMaps: "ConfigMap", feed.Secrets: "Secret"} {
				group.Go(func() error { return f.followContent(ctx, shard, prefix, kind, changed) })
			}
		})
	})
	return group.Wait()
}

// apply brings what the feeds deliver to the bindings.
func (f *follower) apply(ctx context.Context) error {
	complete := make(chan struct{})
	var confirming sync.WaitGroup
	defer confirming.Wait()
	confirming.Go(func() {
		if f.confirmAll(ctx) != nil {
			return
		}
		select {
		case <-ctx.Done():
		case <-f.bound.static.known:
			close(complete)
		}
	})
	timeout := time.NewTimer(confirmTimeout)
	defer timeout.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-timeout.C:
			f.bound.useProvisional()
			f.log.Warn("cannot confirm this node's pods, because a shard has no quorum: no pod is removed until it has")
		case <-complete:
			complete = nil
			timeout.Stop()
			f.bound.complete()
		case <-f.queue.Woken():
			for _, c := range f.queue.Take() {
				if pod, ok := c.Object.(*corev1.Pod); ok {
					f.bound.take(c.Shard, pod, c.Gone)
				}
			}
			f.queue.Applied()
		}
	}
}

// confirmAll waits until this node has seen, of each shard, what a majority says of its pods there. Which shards there are is for a majority
// to say too: this peer may know no more yet than those it has replicas of. Error: ctx's.
func (f *follower) confirmAll(ctx context.Context) error {
	var shards []uint64
	err := f.untilDone(ctx, "the list of shards is not known yet", func(ctx context.Context) (err error) {
		shards, err = f.host.DataShards(ctx)
		return err
	})
	if err != nil {
		return err
	}
	each, ctx := errgroup.WithContext(ctx)
	for _, shard := range shards {
		each.Go(func() error {
			return f.untilDone(ctx, "this node's pods are not confirmed yet", func(ctx context.Context) error {
				return f.caughtUp(ctx, shard)
			})
		})
	}
	return each.Wait()
}

// untilDone tries until it succeeds. Error: ctx's.
func (f *follower) untilDone(ctx context.Context, notYet string, try func(ctx context.Context) error) error {
	return wait.PollUntilContextCancel(ctx, feed.Retry, true, func(ctx context.Context) (bool, error) {
		ctx, cancel := context.WithTimeout(ctx, askTimeout)
		defer cancel()
		err := try(ctx)
		if err != nil {
			f.log.Debug(notYet, "error", err)
		}
		return err == nil, nil
	})
}

// caughtUp waits until everything has been applied that had been decided about this node's pods in the shard when it was called. Errors:
// ctx's, and those of consensus.Host.Get for a shard without a quorum.
func (f *follower) caughtUp(ctx context.Context, shard uint64) error {
	_, _, decided, err := f.host.Get(ctx, shard, feed.Pods, consensus.Linearizable)
	if err != nil {
		return err
	}
	f.podsOf(shard).Mark(decided)
	return f.queue.AwaitApplied(ctx, shard, feed.Pods, decided)
}

// ownCopy is how long this node waits for its peer's own replicas to catch up after a start. Most of a store are pods: to read them all from
// another peer would keep both busy for longer.
const ownCopy = 10 * time.Second

// followShard runs the feed of a shard.
func (f *follower) followShard(ctx context.Context, shard uint64) error {
	waiting, cancel := context.WithTimeout(ctx, ownCopy)
	_ = f.host.AwaitReplica(waiting, shard) // without it, another peer is asked
	cancel()
	return f.podsOf(shard).Run(ctx)
}

// podsOf is the feed of a shard's pods that may be this node's: what is bound to it has its name in it. The others, which are most of a
// cluster's objects, are neither sent nor decoded. It goes without Progress, by which every write to a shard would wake every peer.
func (f *follower) podsOf(shard uint64) *feed.Feed {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.feeds == nil {
		f.feeds = map[uint64]*feed.Feed{}
	}
	if f.feeds[shard] == nil {
		f.feeds[shard] = &feed.Feed{
			Host: f.host, Shard: shard, Prefix: feed.Pods, Log: f.log, Apply: f.queue.From(shard, feed.Pods),
			Filter: feed.Filter{Containing: []byte(f.name)},
		}
	}
	return f.feeds[shard]
}

// followContent tells the agent, and changed, which ConfigMaps or Secrets of a shard change, so that mounted ones are brought up to date at once.
// Only names matter here: Secrets are sealed, and the agent reads what it needs through the API. What is missed while a watch is opened anew is
// caught by the agent's own periodic look.
func (f *follower) followContent(ctx context.Context, shard uint64, prefix, kind string, changed func(kind, namespace, name string),
) error {
	names := consensus.Filter{NoValue: true, NoPrev: true}
	for ctx.Err() == nil {
		watch, err := f.host.Watch(ctx, shard, consensus.WatchOptions{Prefix: prefix, Stay: true, Filter: names})
		if err == nil {
			for events := range watch.Events() {
				for _, event := range events {
					namespace, name := feed.NameOf(event.Key, prefix)
					f.agent.Changed(kind, namespace, name)
					changed(kind, namespace, name)
				}
			}
			err = watch.Err()
		}
		if err != nil && ctx.Err() == nil {
			f.log.Debug("following content failed, trying again", "kind", kind, "shard", shard, "error", err)
		}
		select {
		case <-ctx.Done():
		case <-time.After(feed.Retry):
		}
	}
	return nil
}
