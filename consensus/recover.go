package consensus

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/lni/dragonboat/v4"
	"github.com/lni/dragonboat/v4/raftpb"
	"github.com/lni/dragonboat/v4/tools"

	"shoal/consensus/fsm"
	"shoal/consensus/logstore"
	"shoal/consensus/manifest"
	"shoal/consensus/shardmap"
	"shoal/consensus/store"
)

const (
	exportTimeout = 5 * time.Minute
	// spareIDs is how far above the known replica IDs a recovered copy's ID lies when
	// the meta shard is lost too: some may have been given out that are not known here.
	spareIDs = 1000
)

// recovery finds shards that have lost their majority, and lets them go on from one surviving copy: the
// copy is exported, which needs no quorum, and imported under a new replica ID as
// the only voter of a group that counts all former replicas as removed, so those
// delete themselves should they ever come back. The import rewrites raft's log and
// needs raft to be stopped: it happens at the next Open.
type recovery struct {
	cfg         Config
	dir         *manifest.Dir
	replicas    *replicas
	routes      *routes
	peers       *peers
	client      *client
	assignments *assignments
	catalog     *catalog
	recovered   func(ctx context.Context, shard uint64) error // Config.Recovered
}

// Recover prepares this host's copies of the shards to become their shards' only
// voters. The caller has to shut the host down and open it again: that is when it
// happens. What other copies had and this one lacks is lost.
//
// Every shard must have lost its majority for good (QuorumLoss.Final), and the local copy
// must be the best within reach. Otherwise nothing is changed.
func (r *recovery) Recover(ctx context.Context, shards []uint64) error {
	losses, err := r.QuorumLosses(ctx)
	if err != nil {
		return err
	}
	lost := map[uint64]QuorumLoss{}
	for _, l := range losses {
		lost[l.Shard] = l
	}
	for _, shard := range shards {
		l, ok := lost[shard]
		if !ok {
			return fmt.Errorf("shard %d has a quorum: there is nothing to recover", shard)
		}
		if err := r.mayRecover(l); err != nil {
			return err
		}
	}
	_, metaLost := lost[MetaShard]
	var plans []manifest.Recovery
	for _, shard := range shards {
		plan, err := r.prepare(ctx, shard, metaLost)
		if err != nil {
			return fmt.Errorf("recover shard %d: %w", shard, err)
		}
		plans = append(plans, plan)
	}
	return r.dir.PlanRecoveries(plans)
}

// mayRecover refuses what could lose more than it must.
func (r *recovery) mayRecover(l QuorumLoss) error {
	if !l.Final() {
		return fmt.Errorf("shard %d: %d of its %d voters are reachable, which is a quorum: wait for them to elect a leader",
			l.Shard, len(l.Voters)-len(l.Missing), len(l.Voters))
	}
	for _, c := range l.Copies {
		if c.Peer != r.cfg.PeerID {
			continue
		}
		if best := l.Copies[0]; c.LastTerm != best.LastTerm || c.LastIndex != best.LastIndex {
			return fmt.Errorf("shard %d: the replica on %s is newer than the local one: run the recovery there", l.Shard, r.cfg.PeerName(best.Peer))
		}
		return nil
	}
	return fmt.Errorf("shard %d: there is no local replica, or it is still loading", l.Shard)
}

// prepare exports the local copy, and writes down in the meta shard, if that has a
// quorum, who holds the shard from now on.
func (r *recovery) prepare(ctx context.Context, shard uint64, metaLost bool) (manifest.Recovery, error) {
	from, here := r.replicas.get(shard)
	if !here {
		return manifest.Recovery{}, errNoReplica
	}
	if err := from.export(ctx, r.dir); err != nil {
		return manifest.Recovery{}, err
	}
	plan := manifest.Recovery{Shard: shard, From: from.id}
	if metaLost {
		known, _ := r.routes.assignment(shard)
		plan.Replica = max(known.Next, from.id+1) + spareIDs
		return plan, nil
	}
	err := r.assignments.update(ctx, shard, func(a shardmap.Assignment) shardmap.Assignment {
		plan.Replica = max(a.Next, from.id+1)
		return a.Recover(r.cfg.PeerID, r.dir.DiskID(), plan.Replica)
	})
	return plan, err
}

// export writes the copy's state, and what its log holds beyond it, into the data directory.
func (r *replica) export(ctx context.Context, to *manifest.Dir) error {
	dir, err := to.BeginExport(r.shard)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, exportTimeout)
	defer cancel()
	request, err := r.raft.nh.RequestSnapshot(r.shard, dragonboat.SnapshotOption{Exported: true, ExportPath: dir}, exportTimeout)
	if err != nil {
		return fmt.Errorf("export its state: %w", err)
	}
	defer request.Release()
	select {
	case <-ctx.Done():
		return fmt.Errorf("export its state: %w", ctx.Err())
	case out := <-request.ResultC():
		if !out.Completed() {
			return fmt.Errorf("export its state: %s", outcomeName(out))
		}
		tail, err := r.transactionsBehind(out.SnapshotIndex())
		if err != nil {
			return err
		}
		return to.ExportTail(r.shard, tail)
	}
}

// transactionsBehind reads the transactions in the log behind the index: the lost majority
// may have confirmed them. Each is proposed again after the import; a request ID
// keeps it from being applied twice.
func (r *replica) transactionsBehind(index uint64) (tail []store.Transaction, err error) {
	log, err := r.raft.nh.GetLogReader(r.shard)
	if err != nil {
		return nil, err
	}
	_, last := log.GetRange()
	for next := index + 1; next <= last; {
		entries, err := log.Entries(next, last+1, 64<<20)
		if err != nil || len(entries) == 0 {
			return nil, errors.Join(fmt.Errorf("read the end of its log, from entry %d", next), err)
		}
		for _, e := range entries {
			tail = append(tail, transactionsIn(e)...)
		}
		next = entries[len(entries)-1].Index + 1
	}
	return tail, nil
}

// transactionsIn decodes the transactions of a log entry that change something; entries of raft's own hold none. dragonboat puts one byte,
// which is zero without compression and session, before a proposal (internal/rsm/encoded.go).
func transactionsIn(e raftpb.Entry) (all []store.Transaction) {
	if e.Type != raftpb.EncodedEntry || len(e.Cmd) < 2 || e.Cmd[0] != 0 {
		return nil
	}
	parts, _, err := store.Parts(e.Cmd[1:])
	if err != nil {
		return nil
	}
	for _, part := range parts {
		if tx, err := store.DecodeTransaction(part); err == nil && len(tx.Ops) > 0 {
			all = append(all, tx)
		}
	}
	return all
}

// importRecoveries carries planned recoveries out. Raft is not running yet.
func importRecoveries(cfg Config, f *manifest.Dir, logs *logstore.Factory) error {
	for _, plan := range f.Recoveries() {
		if plan.Imported {
			continue
		}
		from, err := f.Exported(plan.Shard)
		if err != nil {
			return fmt.Errorf("recover shard %d: %w", plan.Shard, err)
		}
		members := map[uint64]string{plan.Replica: cfg.PeerID}
		if err := tools.ImportSnapshot(nodeHostConfig(cfg, f.RaftDir(), logs, transportOf(cfg)), from, members, plan.Replica); err != nil {
			return fmt.Errorf("recover shard %d from %s: %w", plan.Shard, from, err)
		}
		if err := f.Imported(plan); err != nil {
			return err
		}
		cfg.Logger.Warn("a shard continues from this peer's replica alone", "shard", plan.Shard, "replica", plan.Replica)
	}
	return nil
}

// finishRecoveries completes imported recoveries as soon as their shards lead, the
// meta shard's first, because the others' assignments are in it.
func (r *recovery) finishRecoveries(ctx context.Context) {
	for {
		waiting := false
		for _, plan := range r.dir.Recoveries() {
			bounded, cancel := context.WithTimeout(ctx, stepTimeout)
			err := r.finish(bounded, plan)
			cancel()
			if err != nil && ctx.Err() == nil {
				waiting = true
				r.cfg.Logger.Warn("a recovered shard is not complete yet", "shard", plan.Shard, "error", err)
			}
		}
		if !waiting {
			r.client.changed.broadcast()
			return
		}
		select {
		case <-ctx.Done():
			return
		case <-time.After(settledEvery):
		}
	}
}

// finishing marks the context of a recovery's own requests.
type finishing struct{}

// withholding returns what keeps others from keys with a prefix while a shard is being recovered; nil if it is not. The replica here is its only
// one, so all proposals pass it. One that merely has the prefix in a value waits, too.
func withholding(prefix string, f *manifest.Dir, shard uint64) func(context.Context, []byte) bool {
	if prefix == "" || !f.Recovering(shard) {
		return nil
	}
	return func(ctx context.Context, cmd []byte) bool {
		return ctx.Value(finishing{}) == nil && bytes.Contains(cmd, []byte(prefix)) && f.Recovering(shard)
	}
}

// finish proposes the end of the old log again, ends the watches that may have seen more, and records who holds the shard now.
func (r *recovery) finish(ctx context.Context, plan manifest.Recovery) error {
	ctx = context.WithValue(ctx, finishing{}, true)
	tail, err := r.dir.Tail(plan.Shard)
	if err != nil {
		return err
	}
	for _, tx := range tail {
		if _, _, err := r.client.propose(ctx, plan.Shard, store.AppendTransaction(nil, tx)); err != nil {
			return fmt.Errorf("propose the end of the old log again: %w", err)
		}
	}
	mark := store.Op{Key: fsm.RecoveryKey, Value: strconv.AppendUint(nil, plan.Replica, 10)}
	if _, err := r.client.Propose(ctx, plan.Shard, store.Transaction{Ops: []store.Op{mark}}); err != nil {
		return fmt.Errorf("end its watches: %w", err)
	}
	if err := r.recovered(ctx, plan.Shard); err != nil {
		return err
	}
	a, err := r.record(ctx, plan)
	if err != nil {
		return err
	}
	r.routes.assign(a)
	return r.dir.EndRecovery(plan.Shard)
}

// record makes the assignment say that the shard goes on from the recovered replica, and returns it.
func (r *recovery) record(ctx context.Context, plan manifest.Recovery) (shardmap.Assignment, error) {
	for {
		a, found, err := r.assignments.read(ctx, plan.Shard)
		if err != nil {
			return shardmap.Assignment{}, err
		}
		if !found {
			return shardmap.Assignment{}, errors.New("it is not recorded in the meta shard")
		}
		next := a.Assignment
		if mine, ok := a.Of(r.cfg.PeerID); !ok || mine.ID != plan.Replica {
			next = a.Recover(r.cfg.PeerID, r.dir.DiskID(), plan.Replica)
		} else if a.Since == plan.Replica {
			return next, nil
		}
		next.Since = plan.Replica
		if err := r.assignments.write(ctx, a, next); err != nil {
			return shardmap.Assignment{}, err
		}
	}
}
