package logstore

import (
	"slices"
	"sync"
	"time"
)

const (
	// SlowSync is the duration from which a sync counts as slow: a leader that waits this long loses its leadership.
	SlowSync = time.Second
	// SlowSyncWindow is how long a slow sync is remembered.
	SlowSyncWindow = 10 * time.Minute
)

// SyncStats says how long the disk takes to make the log durable.
type SyncStats struct {
	// Count and Total are of all syncs since the store was opened.
	Count uint64
	Total time.Duration
	// Slow is the number of slow syncs within SlowSyncWindow, and Longest the longest of them. Both include a sync that is still under way.
	Slow    int
	Longest time.Duration
}

// syncTimer measures syncs, of which one is under way at a time. Its lock is never held during I/O, so a stalled disk can be reported.
type syncTimer struct {
	mu    sync.Mutex
	count uint64
	total time.Duration
	begun time.Time // zero while no sync is under way
	slow  []slowSync
}

type slowSync struct {
	ended time.Time
	took  time.Duration
}

func (t *syncTimer) begin(now time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.begun = now
}

func (t *syncTimer) end(now time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	took := now.Sub(t.begun)
	t.begun = time.Time{}
	t.count++
	t.total += took
	if took >= SlowSync {
		t.forget(now)
		t.slow = append(t.slow, slowSync{ended: now, took: took})
	}
}

func (t *syncTimer) forget(now time.Time) {
	t.slow = slices.DeleteFunc(t.slow, func(s slowSync) bool { return now.Sub(s.ended) > SlowSyncWindow })
}

func (t *syncTimer) stats(now time.Time) SyncStats {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.forget(now)
	stats := SyncStats{Count: t.count, Total: t.total, Slow: len(t.slow)}
	if waiting := now.Sub(t.begun); !t.begun.IsZero() && waiting >= SlowSync {
		stats.Slow++
		stats.Longest = waiting
	}
	for _, s := range t.slow {
		stats.Longest = max(stats.Longest, s.took)
	}
	return stats
}

// Syncs returns the statistics of the store that Create has opened.
func (f *Factory) Syncs() SyncStats { return f.opened().syncs.stats(time.Now()) }
