package consensus

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/lni/dragonboat/v4"

	"shoal/internal/sysmon"
)

// A replica takes a snapshot once its log since the last one is as large as its state, so a start reads at most twice the state. Counting
// entries instead, as dragonboat can, caused a 300 MB snapshot for 3 MB of log in one shard, and let another shard replay a gigabyte.
//
// Under load, that rule would write as much for snapshots as for the log, to a disk that all writes wait for. So a fast-growing log may
// exceed the state, up to the replica's share of logsBudget.
const (
	// leastLogged is the log size below which a snapshot is not worthwhile.
	leastLogged = 16 << 20
	// logsBudget is how much log a starting host can replay in a second or two.
	logsBudget = 512 << 20
	// fastGrowth is the growth per snapshotLook from which a log counts as fast-growing.
	fastGrowth = 2 << 20
	// snapshotLook is how often the replicas are checked, and snapshotTimeout bounds one snapshot.
	snapshotLook    = time.Second
	snapshotTimeout = 5 * time.Minute
	// keptEntries is how many entries before a snapshot stay in the log, for replicas that lag slightly.
	keptEntries = 2000
)

// compactionOverhead returns how many entries before a snapshot stay in the log.
func compactionOverhead(snapshotEntries uint64) uint64 {
	if snapshotEntries == 0 {
		return keptEntries
	}
	return snapshotEntries / 5
}

// snapshots is a replica's state for makeSnapshots.
type snapshots struct {
	// logged is the size of the log at the last check.
	logged int64
	// making is set while a snapshot is in progress.
	making atomic.Bool
}

// snapshotDue reports whether a replica should take a snapshot. logged is the size of its log, grown the growth since the last check, size
// the size of its state, and all the total state of the local replicas, all in bytes.
func snapshotDue(logged, grown, size, all int64) bool {
	allowed := max(leastLogged, size)
	if grown >= fastGrowth {
		allowed = max(allowed, int64(logsBudget*float64(size)/float64(max(all, 1))))
	}
	return logged >= allowed
}

// makeSnapshots takes the replicas' snapshots when they are due, until ctx is done.
func (s *replicas) makeSnapshots(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-time.After(sysmon.Together(snapshotLook)):
		}
		var here []*replica
		var all int64
		for _, r := range s.all() {
			if view, ok := r.view(); ok {
				here, all = append(here, r), all+view.Size()
			}
		}
		for _, r := range here {
			m := r.machine.Load()
			logged := m.Logged()
			grown := logged - r.snapshots.logged
			r.snapshots.logged = logged
			if snapshotDue(logged, grown, m.View().Size(), all) && r.snapshots.making.CompareAndSwap(false, true) {
				s.raft.life.serve(func() { r.makeSnapshot(ctx) })
			}
		}
	}
}

// makeSnapshot requests a snapshot from raft and waits for it. It returns at once if raft refuses, because another snapshot is in progress
// or nothing has changed.
func (r *replica) makeSnapshot(ctx context.Context) {
	defer r.snapshots.making.Store(false)
	request, err := r.raft.nh.RequestSnapshot(r.shard, dragonboat.SnapshotOption{}, snapshotTimeout)
	if err != nil {
		r.raft.cfg.Logger.Debug("snapshot postponed", "shard", r.shard, "error", err)
		return
	}
	select {
	case <-request.ResultC():
		request.Release()
	case <-ctx.Done():
	}
}
