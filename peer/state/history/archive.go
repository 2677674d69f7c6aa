package history

import (
	"cmp"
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

// Limits bound an archive. Above Bytes, the largest writer loses its oldest history first.
type Limits struct {
	// Age is the least retention, as far as Bytes allows. 0 keeps nothing.
	Age   time.Duration
	Bytes int64
}

// copyEvery is how often the replicas' changes are copied. A read does not wait for it, but copies at once.
const copyEvery = 2 * time.Second

// slackDivisor is the fraction of the size limit that is freed in addition, because each trim rewrites segments.
const slackDivisor = 32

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
	early, err := a.trim(limits, limits.Bytes/slackDivisor)
	if early > 0 && limits.Age > 0 && a.OverBudget != nil {
		a.OverBudget(early)
	}
	failed = errors.Join(failed, err)
	if failed != nil && a.paused == nil {
		a.Log.Warn("this peer has paused its history", "error", failed)
	}
	a.paused = failed
}

// Shrink frees at least so many bytes, in the order of the size limit, and returns how many it has freed. Active segments stay.
func (a *Archive) Shrink(bytes int64) int64 {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.open()
	early, err := a.trim(Limits{Age: math.MaxInt64, Bytes: a.size() - bytes}, 0)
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

// trim deletes the segments that are too old. Above the size limit it thins segments, and deletes whole ones only if that is not enough. It
// returns how many bytes it has deleted before their age.
func (a *Archive) trim(limits Limits, slack int64) (early int64, err error) {
	err = a.deleteSegments(Limits{Age: limits.Age, Bytes: math.MaxInt64})
	before := a.size()
	for more := limits.Age > 0; more && err == nil && a.size() > limits.Bytes; {
		more, err = a.thin(limits.Bytes - slack)
	}
	err = errors.Join(err, a.deleteSegments(limits))
	return max(before-a.size(), 0), err
}

// thin takes the archive to about a size, at the cost of its largest writers. It reports whether there was anything to take.
func (a *Archive) thin(size int64) (thinned bool, err error) {
	var shares []share
	for shard, s := range a.shards {
		view, here := a.Replicas.Local(shard)
		if here {
			s.endBusySegment(view)
		}
		shares = append(shares, s.shares(shard, here)...)
	}
	slices.SortStableFunc(shares, func(a, b share) int { return cmp.Compare(a.segment.From, b.segment.From) })
	losses := chooseLosses(shares, a.size()-size)
	for _, s := range a.shards {
		err = errors.Join(err, s.thin(losses))
	}
	return len(losses) > 0, err
}

// deleteSegments deletes in the order of their ends. The active segment of a local replica stays, unless the history is off.
func (a *Archive) deleteSegments(limits Limits) error {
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
			return nil
		}
		if err := first.deleteOldest(); err != nil {
			return err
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
