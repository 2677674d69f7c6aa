package meta

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"sync"
	"time"

	"shoal/consensus"
	"shoal/consensus/shardmap"
	"shoal/consensus/store"
	"shoal/mesh/membership"
	"shoal/peer/leader/shardplan"
	"shoal/peer/liveness/heartbeat"
	"shoal/peer/state/records"
	"shoal/peer/state/setting"
	"shoal/placement/departure"
	"shoal/placement/shards"
)

// shardController keeps the assignment of shards to peers as placement/shards wants it. It runs on the meta leader and only writes the
// wanted assignment down; each shard's own leader carries it out (consensus).
type shardController struct {
	host    *consensus.Host
	records *records.Records
	members Members
	leases  *heartbeat.Table // knows which replicas are left stopped
	log     *slog.Logger
	// afterOutage is Leader.AfterOutage.
	afterOutage bool

	// begun is when this term read its predecessor's outages; zero before that.
	begun  time.Time
	absent shards.Absences
	// known are the peers of the last look, nil before the first, and grown is when one of them was new.
	known map[string]bool
	grown time.Time
	// stopped is since when replicas have been quarantined.
	stopped map[shardOn]time.Time
	rest    rest
	// recordedAbsent and recordedStopped are absent and stopped as last written to the meta shard.
	recordedAbsent  shards.Absences
	recordedStopped map[shardOn]time.Time
}

// rest follows a look that has left nothing to do and nothing to wait for. The zero value is none.
type rest struct {
	revision store.Revision // of the meta shard before that look
	until    time.Time
}

// shardOn is one shard's replica on one peer.
type shardOn struct {
	shard uint64
	peer  string
}

const (
	// keepInterval is how often assignments are looked at, unless the keeper rests.
	keepInterval = time.Second
	// longestRest bounds how long it goes unnoticed what only the shards' own peers know, such as who leads them.
	longestRest = 10 * time.Second
)

// Run keeps assignments until ctx ends.
func (k *shardController) Run(ctx context.Context) error {
	k.absent = shards.Absences{}
	changed := make(chan struct{}, 1) // any number of changes is one reason to look at once
	var watching sync.WaitGroup
	defer watching.Wait()
	watching.Go(func() {
		for range k.members.Subscribe(ctx) {
			select {
			case changed <- struct{}{}:
			default:
			}
		}
	})
	ticker := time.NewTicker(keepInterval)
	defer ticker.Stop()
	for {
		if now := time.Now(); !k.rests(now) {
			if err := k.keep(ctx, now); err != nil && ctx.Err() == nil {
				k.log.Warn("could not reconcile shard assignments", "error", err)
			}
		}
		select {
		case <-ctx.Done():
			return nil
		case <-changed:
		case <-ticker.C:
		}
	}
}

// rests reports whether a look can be spared: it reads the record of every peer, and asks others about each shard that has no replica here.
// Whatever is written in the meta shard ends a rest, and so does a peer that is missed or a replica that is stopped.
func (k *shardController) rests(now time.Time) bool {
	view, here := k.host.Local(consensus.MetaShard)
	if !here || !now.Before(k.rest.until) || view.Revision() != k.rest.revision {
		return false
	}
	well := 0
	for _, member := range k.members.Members() {
		if k.known[member.PeerID] && member.Status == membership.Alive && len(k.leases.Quarantined(member.Name)) == 0 {
			well++
		}
	}
	return well == len(k.known)
}

func (k *shardController) keep(ctx context.Context, now time.Time) error {
	k.rest = rest{}
	before, here := k.host.Local(consensus.MetaShard)
	if err := k.inheritOutages(ctx, now); err != nil {
		return err
	}
	peers, err := k.peers(ctx, now)
	if err != nil {
		return err
	}
	k.lookForQuarantined(now)
	current, assigned, err := k.assignments(ctx)
	if err != nil {
		return err
	}
	failed := []error{k.recordOutages(ctx, now)}
	wanted, err := setting.Replication.Get(ctx, k.records)
	if err != nil {
		return err
	}
	options := shards.Options{Voters: wanted.Voters, Hysteresis: wanted.ReplaceAfter, Growing: k.growing(peers, now)}
	steps := shards.Plan(peers, current, options, now)
	if here && failed[0] == nil && len(steps) == 0 && shards.Settled(peers, current, options) {
		k.rest = rest{revision: before.Revision(), until: now.Add(longestRest)}
	}
	for _, step := range steps {
		if err := k.write(ctx, assigned[step.Shard], step); err != nil {
			failed = append(failed, err)
		}
	}
	return errors.Join(failed...)
}

// peers joins what is written down about peers with what gossip says of them.
func (k *shardController) peers(ctx context.Context, now time.Time) ([]shards.Peer, error) {
	peers, err := k.records.Peers(ctx)
	if err != nil {
		return nil, err
	}
	leaves, err := k.records.MarkedLeaving(ctx)
	if err != nil {
		return nil, err
	}
	maintenances, err := k.records.Maintenances(ctx)
	if err != nil {
		return nil, err
	}
	maps.DeleteFunc(k.absent, func(id string, _ time.Time) bool { return peers[id].PeerID == "" })
	alive := map[string]bool{}
	for _, member := range k.members.Members() {
		alive[member.PeerID] = member.Status == membership.Alive
	}
	var known []shards.Peer
	for id, record := range peers {
		weight := 1.0
		if record.Witness {
			weight = witnessWeight
		}
		known = append(known, shards.Peer{
			ID: id, Zone: record.Zone, Weight: weight, Down: k.absent.Note(id, alive[id], now), Leaves: leaves[id],
			Reboots: maintenances[id].Kind == departure.Reboot,
		})
	}
	return known, nil
}

// evenAfter is how long after a peer has joined the replicas are evened out. Where many join one after the other, each would be given some that the
// next ones take again; and with each that moves, clients that followed the shard there begin anew elsewhere, in the very moment when newcomers need
// the processors.
const evenAfter = 10 * time.Second

// growing reports whether a peer has joined a moment ago.
func (k *shardController) growing(peers []shards.Peer, now time.Time) bool {
	before := k.known
	k.known = make(map[string]bool, len(peers))
	for _, p := range peers {
		k.known[p.ID] = true
		if before != nil && !before[p.ID] {
			k.grown = now
		}
	}
	return now.Sub(k.grown) < evenAfter
}

// witnessWeight makes a witness hold what no other peer of its zone can.
const witnessWeight = 1e-3

// lookForQuarantined notes since when replicas have been quarantined. Usually such a replica is replaced on its own peer before anybody else
// has to do something about it.
func (k *shardController) lookForQuarantined(now time.Time) {
	stopped := map[shardOn]time.Time{}
	renewed := map[string]time.Time{}
	if len(k.stopped) > 0 {
		renewed = k.leases.Times()
	}
	for _, member := range k.members.Members() {
		if member.Status != membership.Alive {
			continue // replaced for being dead
		}
		for on, since := range k.stopped {
			if on.peer == member.PeerID && renewed[member.Name].Before(k.begun) { // it has not reported to this leader yet
				stopped[on] = since
			}
		}
		for _, shard := range k.leases.Quarantined(member.Name) {
			on := shardOn{shard, member.PeerID}
			stopped[on] = now
			if since, known := k.stopped[on]; known {
				stopped[on] = since
			}
		}
	}
	k.stopped = stopped
}

type assignmentRecord struct {
	assignment shardmap.Assignment
	revision   store.Revision
	group      shardmap.Members // as far as known
}

// assignments reads what is assigned and compares it with what each raft group is.
func (k *shardController) assignments(ctx context.Context) ([]shards.Assignment, map[uint64]assignmentRecord, error) {
	list, err := k.host.List(ctx, consensus.MetaShard, consensus.ListOptions{Prefix: shardmap.Prefix}, consensus.Local)
	if err != nil {
		return nil, nil, err
	}
	assigned, where := map[uint64]assignmentRecord{}, k.host.WhereAll(ctx)
	var current []shards.Assignment
	for _, kv := range list.KVs {
		assignment, err := shardmap.Decode(kv.Key, kv.Value)
		if err != nil {
			return nil, nil, err
		}
		record, entry := assignmentRecord{assignment: assignment, revision: kv.Mod}, shards.Assignment{}
		if status, answered := where[assignment.Shard]; answered {
			record.group = groupOf(status.Members)
			entry = shardplan.Seen(assignment, status.Leader, &record.group)
		} else {
			entry = shardplan.Seen(assignment, "", nil)
		}
		entry.Broken = map[string]time.Time{}
		for on, since := range k.stopped {
			if on.shard == assignment.Shard {
				entry.Broken[on.peer] = since
			}
		}
		assigned[assignment.Shard] = record
		current = append(current, entry)
	}
	return current, assigned, nil
}

// groupOf sorts a raft group's members by what they may do.
func groupOf(members []consensus.Member) shardmap.Members {
	group := shardmap.Members{Voters: map[uint64]string{}, NonVoters: map[uint64]string{}}
	for _, member := range members {
		if member.Voter {
			group.Voters[member.ReplicaID] = member.Peer
		} else {
			group.NonVoters[member.ReplicaID] = member.Peer
		}
	}
	return group
}

func (k *shardController) write(ctx context.Context, record assignmentRecord, step shards.Step) error {
	next := shardplan.Next(record.assignment, step, record.group)
	result, err := k.host.Propose(ctx, consensus.MetaShard, shardplan.Write(next, record.revision))
	if err == nil && result.OK {
		k.log.Info("shard reassigned", "shard", step.Shard, "reason", step.Reason, "replicas", len(step.Want))
	}
	// A failed condition means that somebody else changed it: the next look sees that.
	return err
}
