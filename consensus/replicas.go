package consensus

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/lni/dragonboat/v4"
	"github.com/lni/dragonboat/v4/raftio"
	"github.com/lni/dragonboat/v4/statemachine"

	"shoal/consensus/fault"
	"shoal/consensus/fsm"
	"shoal/consensus/logstore"
	"shoal/consensus/manifest"
	"shoal/consensus/readlease"
	"shoal/consensus/store"
)

// replicas manages a host's replicas: those that the data directory records, and those that are running.
type replicas struct {
	raft   *raft
	dir    *manifest.Dir
	logs   *logstore.Factory
	leases *readlease.Leases
	clock  *clock
	// beside runs in a goroutine for each replica, until the replica stops.
	beside func(context.Context, *replica)

	// starting serializes the starts of replicas. mu is never held during a call into raft, because raft's callbacks take it.
	starting sync.Mutex
	mu       sync.Mutex
	running  map[uint64]*replica
	away     awayWatches
	// former holds, for each shard, the removed replica IDs in the local replica's snapshot when that replica started.
	former map[uint64]map[uint64]bool

	// tracer is set once raft has started. For tracer, failed and contained, see quarantine.go.
	tracer *fault.Tracer
	failed *ending
	// contained are replicas that are being stopped for a fault of their own.
	contained map[raftio.NodeInfo]bool
	rollback  rollback
}

func newReplicas(r *raft, f *manifest.Dir, c *clock) *replicas {
	s := &replicas{
		raft: r, dir: f, clock: c, leases: readlease.New(r.cfg.RTT, r.cfg.Elapsed),
		running: map[uint64]*replica{}, former: map[uint64]map[uint64]bool{}, failed: newEnding(), contained: map[raftio.NodeInfo]bool{},
	}
	s.logs = &logstore.Factory{Failed: s.logFailed, Logger: r.cfg.Logger}
	return s
}

// startRaft starts raft, and no replica yet.
func (s *replicas) startRaft(crashes *fault.CrashLog) error {
	if err := s.raft.open(s.dir, s.logs, s.leases, membershipEvents{s}, s); err != nil {
		return err
	}
	s.tracer = fault.Trace(crashes, s.fail)
	return nil
}

// startReplicas starts the replicas that the data directory holds.
func (s *replicas) startReplicas() error {
	s.removeLeftovers()
	for _, d := range s.dir.Replicas() {
		if d.Removing {
			continue // the reconciler completes the removal
		}
		err := s.start(d)
		if errors.Is(err, dragonboat.ErrReplicaRemoved) {
			// The replica was deleted, and the reconciler recorded it again because of an outdated assignment.
			_, err = s.dir.MarkRemoved(d.Shard, d.Replica)
		}
		if err != nil && !errors.Is(err, errQuarantined) {
			return err
		}
	}
	return nil
}

// start starts a replica that the directory has on record.
func (s *replicas) start(d manifest.Replica) error {
	s.starting.Lock()
	defer s.starting.Unlock()
	if _, running := s.get(d.Shard); running {
		return nil
	}
	why, err := s.unfit(d)
	if err != nil {
		return fmt.Errorf("start replica %d of shard %d: %w", d.Replica, d.Shard, err)
	}
	if why != "" {
		return fmt.Errorf("replica %d of shard %d is %w: %s", d.Replica, d.Shard, errQuarantined, why)
	}
	r := &replica{
		raft: s.raft, shard: d.Shard, id: d.Replica, regrouped: make(chan struct{}, 1), lease: s.leases.Start(d.Shard, d.Replica), away: &s.away,
	}
	r.withholds = withholding(s.raft.cfg.Withheld, s.dir, d.Shard)
	if err := s.startInRaft(d, r); err != nil {
		return fmt.Errorf("start replica %d of shard %d: %w", d.Replica, d.Shard, err)
	}
	ctx, cancel := context.WithCancel(s.raft.life.ctx)
	r.cancel = cancel
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.raft.life.begin(
		func() { r.awaitReady(ctx) },
		func() { r.followMembers(ctx) },
		func() { r.followLeadership(ctx) },
		func() { r.leaveCutOff(ctx) },
		func() { s.beside(ctx, r) },
	) {
		cancel()
		return ErrClosed
	}
	s.running[d.Shard] = r
	return nil
}

func (s *replicas) startInRaft(d manifest.Replica, r *replica) error {
	create := func(uint64, uint64) statemachine.IConcurrentStateMachine {
		m := fsm.New(d.Shard, s.raft.cfg.History, fsm.Hooks{
			Applied: s.clock.observe,
			Failed: func(kind fault.Kind, err error) {
				r.ready.Store(false)
				s.contain(fault.Fault{Shard: d.Shard, Replica: d.Replica, Kind: kind, What: err.Error()})
			},
		})
		r.machine.Store(m)
		return m
	}
	if err := errors.Join(s.recallFormer(d), s.tracer.Starting(d.Shard, d.Replica)); err != nil {
		return err
	}
	// A replica that is already in raft's log starts without a member list. A new one joins its group as a learner, or bootstraps the group
	// if it is the shard's first voter.
	err := fault.Guard(func() error {
		var members map[uint64]dragonboat.Target
		fresh := !s.raft.nh.HasNodeInfo(d.Shard, d.Replica)
		if fresh && !d.NonVoting {
			members = map[uint64]dragonboat.Target{d.Replica: s.raft.cfg.PeerID}
		}
		return s.raft.nh.StartConcurrentReplica(members, fresh && d.NonVoting, create, replicaConfig(s.raft.cfg, d))
	})
	if err != nil {
		return err
	}
	if err := s.tracer.Started(s.raft.nh, d.Shard, d.Replica); err != nil {
		s.raft.cfg.Logger.Warn("could not record whether the process crashed", "shard", d.Shard, "error", err)
	}
	return nil
}

// keepRunning restarts a stopped replica, unless it is quarantined or being removed.
func (s *replicas) keepRunning(d manifest.Replica) error {
	if _, running := s.get(d.Shard); running || d.Removing || d.Quarantine != "" {
		return nil
	}
	if err := s.start(d); err != nil {
		return err
	}
	s.raft.changed.broadcast()
	return nil
}

// stop stops a replica and keeps its data.
func (s *replicas) stop(shard, id uint64) error {
	s.mu.Lock()
	r, running := s.running[shard]
	if running && r.id == id {
		delete(s.running, shard)
	}
	s.mu.Unlock()
	if running && r.id == id {
		r.cancel()
	}
	err := s.raft.nh.StopReplica(shard, id)
	if !running || r.id == id {
		s.raft.leaders.forget(shard) // unless a newer replica of the shard is already running
	}
	if err != nil && !errors.Is(err, dragonboat.ErrShardNotFound) {
		return fmt.Errorf("stop replica %d of shard %d: %w", id, shard, err)
	}
	return nil
}

// restart stops a replica and starts it again.
func (s *replicas) restart(r *replica) error {
	d, found := s.dir.Replica(r.shard, r.id)
	if !found || d.Removing {
		return nil
	}
	if err := s.stop(d.Shard, d.Replica); err != nil {
		return err
	}
	if err := s.start(d); err != nil {
		s.raft.cfg.Logger.Debug("the replica has not stopped altogether yet and is started by the reconciler", "shard", d.Shard, "error", err)
	}
	return nil
}

// removalTimeout bounds the deletion of one replica's data.
const removalTimeout = 10 * time.Second

// remove deletes a replica that is marked as removed, and all it has on the disk.
func (s *replicas) remove(ctx context.Context, d manifest.Replica) error {
	if err := s.stop(d.Shard, d.Replica); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, removalTimeout)
	defer cancel()
	err := fault.Guard(func() error { return s.raft.nh.SyncRemoveData(ctx, d.Shard, d.Replica) })
	if err != nil && !errors.Is(err, dragonboat.ErrShardNotFound) {
		return fmt.Errorf("delete replica %d of shard %d: %w", d.Replica, d.Shard, err)
	}
	s.leases.Drop(d.Shard, d.Replica)
	s.raft.cfg.Logger.Info("deleted a replica that was removed", "shard", d.Shard, "replica", d.Replica)
	s.raft.changed.broadcast()
	return s.dir.Drop(d.Shard, d.Replica)
}

// removeLeftovers deletes replicas whose removal was interrupted, and replicas that a recovery has replaced. It runs before any replica
// starts, because raft does not delete one replica of a shard while another is running. Failures are left to the reconciler, which reports
// them.
func (s *replicas) removeLeftovers() {
	for _, d := range s.dir.Replicas() {
		if !d.Removing {
			continue
		}
		ctx, cancel := context.WithTimeout(s.raft.life.ctx, removalTimeout)
		err := s.raft.nh.SyncRemoveData(ctx, d.Shard, d.Replica)
		cancel()
		if err == nil || errors.Is(err, dragonboat.ErrShardNotFound) {
			err = s.dir.Drop(d.Shard, d.Replica)
		}
		if err != nil {
			s.raft.cfg.Logger.Warn("a removed replica could not be deleted", "shard", d.Shard, "replica", d.Replica, "error", err)
		}
	}
}

// get returns the shard's running local replica, if there is one.
func (s *replicas) get(shard uint64) (*replica, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	r, ok := s.running[shard]
	return r, ok
}

// all lists the replicas that run.
func (s *replicas) all() []*replica {
	s.mu.Lock()
	defer s.mu.Unlock()
	all := make([]*replica, 0, len(s.running))
	for _, r := range s.running {
		all = append(all, r)
	}
	return all
}

// owner returns the peer that holds a replica, according to the local replica of the same shard, or "" if that is not known.
func (s *replicas) owner(shard, replica uint64) string {
	r, here := s.get(shard)
	if !here {
		return ""
	}
	m := r.members.Load()
	if m == nil {
		return ""
	}
	if peer, votes := m.Voters[replica]; votes {
		return peer
	}
	return m.NonVoters[replica]
}

// recallFormer loads the removed replica IDs from the replica's snapshot, so that removed works before the first message arrives. The
// membership can be read from raft only once the group has a leader.
func (s *replicas) recallFormer(d manifest.Replica) error {
	snapshot, err := s.logs.Snapshot(d.Shard, d.Replica)
	if err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.former[d.Shard] = snapshot.Membership.Removed
	return nil
}

// recallAllFormer lets this host respond to a roll call before its replicas run.
func (s *replicas) recallAllFormer() {
	for _, d := range s.dir.Replicas() {
		if !d.Removing && s.logs.Check(d.Shard, d.Replica) == nil {
			_ = s.recallFormer(d) // the replica's start reports the error
		}
	}
}

// removed reports whether the shard's local replica knows that the given replica was removed from the group.
func (s *replicas) removed(shard, replica uint64) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.former[shard][replica] {
		return true
	}
	r, here := s.running[shard]
	if !here {
		return false
	}
	m := r.members.Load()
	return m != nil && m.removed(replica)
}

// Leadership reports leaderships of local replicas as they are gained and lost. A
// slow reader sees the newest state of each shard, not every step. Once it reports
// a gain, Local shows all that earlier leaders committed.
func (s *replicas) Leadership() <-chan Leadership { return s.raft.reports.out }

// Local is the newest snapshot of the local replica, false if there is none or if
// it has not caught up since its start.
func (s *replicas) Local(shard uint64) (View, bool) {
	if r, ok := s.get(shard); ok {
		return r.view()
	}
	return store.View{}, false
}

// AwaitReplica waits until this host's replica of the shard, if it has one, has caught
// up since its start: reads at level Local are then answered by it. Error: ctx's.
func (s *replicas) AwaitReplica(ctx context.Context, shard uint64) error {
	for {
		changed := s.raft.changed.wait()
		if r, here := s.get(shard); !here || r.ready.Load() {
			return nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}
