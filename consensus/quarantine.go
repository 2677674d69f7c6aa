package consensus

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/lni/dragonboat/v4/raftio"

	"shoal/consensus/fault"
	"shoal/consensus/logstore"
	"shoal/consensus/manifest"
)

// errQuarantined is returned by the start of a quarantined replica.
var errQuarantined = errors.New("quarantined")

// Failed blocks until the host has a fatal fault, and returns that fault.Fault. The caller must then call Shutdown and exit with the error.
// Failed returns nil when ctx is done.
func (s *replicas) Failed(ctx context.Context) error {
	select {
	case <-ctx.Done():
		return nil
	case <-s.failed.c:
		return s.failed.get()
	}
}

// fail records a fatal fault and wakes Failed. It takes none of dragonboat's locks, so it may be called with any of them held.
func (s *replicas) fail(f fault.Fault) {
	f.At = time.Now()
	log := s.raft.cfg.Logger
	s.failed.set(f, func() {
		log.Error("the peer has to stop", "error", f.Error(), "shard", f.Shard, "replica", f.Replica, "kind", string(f.Kind))
		if f.Kind == fault.Disk {
			return
		}
		if err := s.dir.Note(f); err != nil {
			log.Error("could not record the fault", "error", err)
		}
	})
	// Release all waiters: the blocked goroutines will never respond, and the process exits only when nothing waits for them.
	s.raft.life.cancel()
}

// logFailed handles an error of the log store. Corruption of one replica's log stops that replica, and any other error stops the host.
func (s *replicas) logFailed(err error) {
	if damage, ok := errors.AsType[*logstore.DamageError](err); ok {
		s.contain(fault.Fault{Shard: damage.Shard, Replica: damage.Replica, Kind: fault.Damage, What: damage.Error()})
		return
	}
	s.fail(fault.Fault{Kind: fault.Disk, What: err.Error()})
}

// contain stops one faulty replica while the process keeps running. The reconciler restarts the replica unless it is quarantined. A fault
// of the kind fault.Version stops the whole host instead.
func (s *replicas) contain(f fault.Fault) {
	if f.Kind == fault.Version {
		s.fail(f)
		return
	}
	f.At = time.Now()
	s.mu.Lock()
	defer s.mu.Unlock()
	of := raftio.NodeInfo{ShardID: f.Shard, ReplicaID: f.Replica}
	if s.contained[of] {
		return
	}
	s.contained[of] = s.raft.life.begin(func() {
		log := s.raft.cfg.Logger
		log.Error("a replica stops", "error", f.Error(), "shard", f.Shard, "replica", f.Replica, "kind", string(f.Kind))
		failed := s.dir.Note(f)
		if f.Kind == fault.Damage {
			failed = errors.Join(failed, s.quarantine(f.Shard, f.Replica, f.What))
		}
		if failed = errors.Join(failed, s.stop(f.Shard, f.Replica)); failed != nil {
			log.Error("could not quarantine a replica", "shard", f.Shard, "error", failed)
		}
		s.mu.Lock()
		delete(s.contained, of)
		s.mu.Unlock()
		s.raft.changed.broadcast()
	})
}

// quarantine keeps a replica stopped, across restarts, until it is replaced.
func (s *replicas) quarantine(shard, replica uint64, why string) error {
	done, err := s.dir.Quarantine(shard, replica, why)
	if done {
		s.raft.cfg.Logger.Error("replica quarantined", "shard", shard, "replica", replica, "why", why)
	}
	return err
}

// unfit returns why the replica must not be started, or "" if it may be. It quarantines an unfit replica.
func (s *replicas) unfit(d manifest.Replica) (why string, err error) {
	if d.Quarantine != "" {
		return d.Quarantine, nil
	}
	now := time.Now()
	why = fault.TooMany(s.dir.Faults(), d.Shard, d.Replica, now)
	if err := s.check(d); err != nil {
		if !errors.Is(err, logstore.ErrDamaged) {
			return "", err
		}
		why = err.Error()
		if err := s.dir.Note(fault.Fault{At: now, Shard: d.Shard, Replica: d.Replica, Kind: fault.Damage, What: why}); err != nil {
			return "", err
		}
	}
	if why == "" {
		return "", nil
	}
	return why, s.quarantine(d.Shard, d.Replica, why)
}

// check verifies that the replica's log and snapshot on disk still hold what the replica has acknowledged. Error: logstore.ErrDamaged.
func (s *replicas) check(d manifest.Replica) error {
	if err := s.logs.Check(d.Shard, d.Replica); err != nil {
		return err
	}
	snapshot, err := s.logs.Snapshot(d.Shard, d.Replica)
	if err != nil || snapshot.Index == 0 {
		return err
	}
	if err := s.dir.CheckSnapshot(d.Shard, d.Replica, snapshot.Index); err != nil {
		return &logstore.DamageError{Shard: d.Shard, Replica: d.Replica, Cause: err}
	}
	return nil
}

// ending holds the host's first fatal fault.
type ending struct {
	mu    sync.Mutex
	fault fault.Fault
	c     chan struct{}
}

func newEnding() *ending { return &ending{c: make(chan struct{})} }

// set stores the first fault and ignores later ones. It calls before, and only then wakes the waiters.
func (e *ending) set(f fault.Fault, before func()) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.happened() {
		return
	}
	before()
	e.fault = f
	close(e.c)
}

func (e *ending) get() error {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.fault
}

func (e *ending) happened() bool {
	select {
	case <-e.c:
		return true
	default:
		return false
	}
}
