package history

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"shoal/consensus/store"
	"shoal/internal/sysmon"
)

// Limits bound an archive. The oldest segments are deleted first.
type Limits struct {
	// Age is the least retention, as far as Bytes allows. 0 keeps nothing.
	Age   time.Duration
	Bytes int64
}

// copyEvery is how often the replicas' changes are copied. A read does not wait for it, but copies at once.
const copyEvery = 2 * time.Second

// Replicas gives access to this peer's shard replicas.
type Replicas interface {
	Shards() []uint64
	Local(shard uint64) (store.View, bool)
	Now() store.Revision
}

// Archive is the history on this peer's disk.
type Archive struct {
	Dir      string
	Replicas Replicas
	// OverBudget, if set, receives the number of bytes that the size limit has deleted before their age.
	OverBudget func(bytes int64)
	Log        *slog.Logger

	off atomic.Bool // the limits keep nothing

	mu     sync.Mutex
	shards map[uint64]*shardArchive // nil until the directory was read
	limits *Limits                  // nil until they are known
	paused error                    // why writing is paused
}

// SetLimits sets the retention. Before the first call, nothing is written or deleted.
func (a *Archive) SetLimits(limits Limits) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.limits = &limits
	a.off.Store(limits.Age == 0)
}

// Run maintains the archive until ctx is canceled.
func (a *Archive) Run(ctx context.Context) {
	for {
		a.Keep()
		if ctx.Err() != nil {
			return
		}
		select {
		case <-ctx.Done():
		case <-time.After(sysmon.Together(copyEvery)):
		}
	}
}

// Keep copies the new changes, and deletes what exceeds the limits.
func (a *Archive) Keep() {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.limits == nil {
		return
	}
	a.open()
	limits, failed := *a.limits, error(nil)
	if limits.Age > 0 {
		for _, shard := range a.Replicas.Shards() {
			failed = errors.Join(failed, a.follow(shard))
		}
	}
	early, err := a.trim(limits)
	if early > 0 && limits.Age > 0 && a.OverBudget != nil {
		a.OverBudget(early)
	}
	failed = errors.Join(failed, err)
	if failed != nil && a.paused == nil {
		a.Log.Warn("this peer has paused its history", "error", failed)
	}
	a.paused = failed
}

// Shrink deletes the oldest segments to free at least so many bytes, and returns how many it has freed. Active segments stay.
func (a *Archive) Shrink(bytes int64) int64 {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.open()
	early, err := a.trim(Limits{Age: math.MaxInt64, Bytes: a.size() - bytes})
	if err != nil {
		a.Log.Warn("cannot delete a segment of the history", "error", err)
	}
	return early
}

func (a *Archive) size() (total int64) {
	for _, s := range a.shards {
		size, _, _ := s.usage()
		total += size
	}
	return total
}

func (a *Archive) open() {
	if a.shards != nil {
		return
	}
	a.shards = map[uint64]*shardArchive{}
	entries, _ := os.ReadDir(a.Dir) // the directory may not exist yet
	for _, entry := range entries {
		if shard, err := strconv.ParseUint(entry.Name(), 10, 64); err == nil {
			a.shards[shard] = openShardArchive(filepath.Join(a.Dir, entry.Name()))
		}
	}
}

func (a *Archive) follow(shard uint64) error {
	view, here := a.Replicas.Local(shard)
	if !here {
		return nil
	}
	if a.shards[shard] == nil {
		a.shards[shard] = &shardArchive{dir: filepath.Join(a.Dir, strconv.FormatUint(shard, 10))}
	}
	if err := a.shards[shard].follow(view); err != nil {
		return err
	}
	return a.shards[shard].follow(view) // fills a segment that the first call has started
}

// trim deletes segments in the order of their ends. The active segment of a local replica stays, unless the history is off. It returns how many bytes
// it has deleted before their age.
func (a *Archive) trim(limits Limits) (early int64, err error) {
	for {
		var first *shardArchive
		var ends time.Time
		var total int64
		for shard, s := range a.shards {
			size, oldest, segments := s.usage()
			total += size
			if _, here := a.Replicas.Local(shard); segments == 0 || segments == 1 && here && limits.Age > 0 {
				continue
			}
			if first == nil || oldest.Before(ends) {
				first, ends = s, oldest
			}
		}
		aged := a.Replicas.Now().Time().Sub(ends) > limits.Age
		if first == nil || total <= limits.Bytes && !aged {
			return early, nil
		}
		if err := first.deleteOldest(); err != nil {
			return early, err
		}
		if !aged {
			early += total - a.size()
		}
	}
}

// current returns a shard's archive after copying the local replica's latest changes, or nil if there is none.
func (a *Archive) current(shard uint64) *shardArchive {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.open()
	if a.limits != nil && a.limits.Age > 0 && a.paused == nil {
		_ = a.follow(shard) // Keep reports the error
	}
	return a.shards[shard]
}

// Problems returns why writing is paused, and which segments are damaged.
func (a *Archive) Problems() (problems []string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.paused != nil {
		problems = append(problems, "nothing is kept: "+a.paused.Error())
	}
	for _, shard := range slices.Sorted(maps.Keys(a.shards)) {
		problems = append(problems, a.shards[shard].faults()...)
	}
	return problems
}
