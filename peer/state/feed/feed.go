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

// Retry is how long a feed waits before it reads anew after an error.
const Retry = 200 * time.Millisecond

// Feed follows the objects below a prefix of one shard.
type Feed struct {
	Host   Source
	Shard  uint64
	Prefix string
	Filter Filter
	Log    *slog.Logger
	// Settled, if set, is called when all that the filter wants has been told once, and again after each Reread.
	Settled func()
	// Progress is for those who wait until a feed has reached a revision: Apply is then called for every change of the shard, also of what the
	// feed is not about. Who seldom waits calls Mark instead.
	Progress bool
	// Apply takes what changed, and up to which revision of the shard everything is told. Its first call brings the whole list, even
	// an empty one. It is called from one goroutine.
	Apply func(changes []Change, upTo store.Revision)

	known Mirror
	told  store.Revision

	mu    sync.Mutex
	watch *consensus.Watch
	again bool // the list does not have what the filter wants by now
	whole bool // a list has been told, and nothing more is wanted
	// marked is the highest revision that Mark was given.
	marked store.Revision
}

// Mark has Apply told when the feed has reached a revision, also if nothing has changed that it is about. It may be called before Run.
func (f *Feed) Mark(rev store.Revision) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.marked = max(f.marked, rev)
	if f.watch != nil {
		f.watch.Mark(rev)
	}
}

// Reread brings what a filter that wants more than before has missed.
func (f *Feed) Reread() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.again, f.whole = true, false
	if f.watch != nil {
		f.watch.Stop()
	}
}

// reading notes the watch that follows a list, nil for none. One that Reread came before is stopped at once.
func (f *Feed) reading(watch *consensus.Watch) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.watch = watch
	switch {
	case watch == nil:
	case f.again:
		watch.Stop()
	case f.marked > f.told:
		watch.Mark(f.marked)
	}
}

// Whole reports whether all that the filter wants has been told.
func (f *Feed) Whole() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.whole
}

// begin says that a list is about to be read, and returns what other peers may leave out of it.
func (f *Feed) begin() consensus.Filter {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.again = false
	remote := f.Filter.Remote
	remote.Containing, remote.NoPrev = f.Filter.Containing, true
	if f.Filter.Either != nil {
		remote.Either = f.Filter.Either()
	}
	return remote
}

// settle says that a list has been told.
func (f *Feed) settle() {
	f.mu.Lock()
	f.whole = !f.again
	whole := f.whole
	f.mu.Unlock()
	if whole && f.Settled != nil {
		f.Settled()
	}
}

// Run follows until ctx ends. Errors are retried for ever: a shard without quorum today has one tomorrow.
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
	f.tell(f.known.Replace(list.KVs), list.Revision)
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
		f.tell(changes, upTo)
	}
	return watch.Err()
}

// list reads what there is. A copy may be older than what was told before, as that of a replica that has just started: by it, what was made
// since would be gone.
func (f *Feed) list(ctx context.Context, remote consensus.Filter) (consensus.ListResult, error) {
	wanted := consensus.ListOptions{Prefix: f.Prefix, Filter: remote}
	list, err := f.Host.List(ctx, f.Shard, wanted, consensus.Local)
	if err == nil && list.Revision < f.told {
		list, err = f.Host.List(ctx, f.Shard, wanted, consensus.Linearizable)
	}
	return list, err
}

func (f *Feed) tell(changes []Change, upTo store.Revision) {
	f.told = max(f.told, upTo)
	f.Apply(changes, upTo)
}
