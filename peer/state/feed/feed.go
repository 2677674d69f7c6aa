package feed

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"shoal/consensus"
	"shoal/consensus/store"
)

// Retry is the delay before a feed lists again after an error.
const Retry = 200 * time.Millisecond

// Feed follows the objects below a prefix of one shard.
type Feed struct {
	Host   Source
	Shard  uint64
	Prefix string
	Filter Filter
	Log    *slog.Logger
	// Settled, if set, is called when all objects that the filter selects have been delivered, and again after each Reread.
	Settled func()
	// Progress makes the feed call Apply for every change of the shard, also outside the prefix. It is for callers that wait for a revision; one that
	// waits rarely should call Mark instead.
	Progress bool
	// Apply receives the changes, and the shard's revision up to which all changes are delivered. The first call has the whole list, even an empty
	// one. All calls come from one goroutine.
	Apply func(changes []Change, upTo store.Revision)

	known     Mirror
	delivered store.Revision

	mu    sync.Mutex
	watch *consensus.Watch
	stale bool // the filter has changed since the list
	whole bool // a list was delivered, and the filter has not changed since
	// marked is the highest revision that was passed to Mark.
	marked store.Revision
}

// Mark requests a call of Apply when the feed has reached a revision, even without a change below its prefix. It may be called before Run.
func (f *Feed) Mark(rev store.Revision) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.marked = max(f.marked, rev)
	if f.watch != nil {
		f.watch.Mark(rev)
	}
}

// Reread lists again. Call it after the filter has widened.
func (f *Feed) Reread() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.stale, f.whole = true, false
	if f.watch != nil {
		f.watch.Stop()
	}
}

// reading sets the current watch, or nil. It stops the watch at once if Reread was called since the list.
func (f *Feed) reading(watch *consensus.Watch) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.watch = watch
	switch {
	case watch == nil:
	case f.stale:
		watch.Stop()
	case f.marked > f.delivered:
		watch.Mark(f.marked)
	}
}

// Whole reports whether all objects that the filter selects have been delivered.
func (f *Feed) Whole() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.whole
}

// begin marks the start of a list, and returns the filter for other peers to apply.
func (f *Feed) begin() consensus.Filter {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.stale = false
	remote := f.Filter.Remote
	remote.Containing, remote.NoPrev = f.Filter.Containing, true
	if f.Filter.Either != nil {
		remote.Either = f.Filter.Either()
	}
	return remote
}

// settle marks a list as delivered.
func (f *Feed) settle() {
	f.mu.Lock()
	f.whole = !f.stale
	whole := f.whole
	f.mu.Unlock()
	if whole && f.Settled != nil {
		f.Settled()
	}
}

// Run follows the shard until ctx is canceled. It retries for ever, because a shard can regain its quorum at any time.
func (f *Feed) Run(ctx context.Context) error {
	f.known = Mirror{Filter: f.Filter, Log: f.Log}
	for {
		err := f.follow(ctx)
		if ctx.Err() != nil {
			return nil
		}
		if err != nil && !errors.Is(err, consensus.ErrCompacted) && !errors.Is(err, consensus.ErrSlowWatcher) {
			f.Log.Warn("watching the store failed; listing again", "shard", f.Shard, "prefix", f.Prefix, "error", err)
		}
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(Retry):
		}
	}
}

func (f *Feed) follow(ctx context.Context) error {
	remote := f.begin()
	list, err := f.list(ctx, remote)
	if err != nil {
		return fmt.Errorf("listing: %w", err)
	}
	f.deliver(f.known.Replace(list.KVs), list.Revision)
	f.settle()

	watch, err := f.Host.Watch(ctx, f.Shard, consensus.WatchOptions{
		Prefix: f.Prefix, After: list.Revision, Progress: f.Progress, Stay: true, Filter: remote,
	})
	if err != nil {
		return fmt.Errorf("watching after %s: %w", list.Revision, err)
	}
	defer watch.Stop()
	f.reading(watch)
	defer f.reading(nil)
	for events := range watch.Events() {
		changes := make([]Change, 0, len(events))
		var upTo store.Revision
		for _, event := range events {
			upTo = max(upTo, event.Revision)
			if !event.Progress {
				changes = f.known.appendEvent(changes, event)
			}
		}
		f.deliver(changes, upTo)
	}
	return watch.Err()
}

// list reads the current objects. The local replica can be behind what the feed has delivered, for example right after its start. Newer objects would
// then look deleted, so list falls back to a linearizable read.
func (f *Feed) list(ctx context.Context, remote consensus.Filter) (consensus.ListResult, error) {
	wanted := consensus.ListOptions{Prefix: f.Prefix, Filter: remote}
	list, err := f.Host.List(ctx, f.Shard, wanted, consensus.Local)
	if err == nil && list.Revision < f.delivered {
		list, err = f.Host.List(ctx, f.Shard, wanted, consensus.Linearizable)
	}
	return list, err
}

func (f *Feed) deliver(changes []Change, upTo store.Revision) {
	f.delivered = max(f.delivered, upTo)
	f.Apply(changes, upTo)
}
