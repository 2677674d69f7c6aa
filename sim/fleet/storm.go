package fleet

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"shoal/consensus"
	"shoal/internal/sleep"
	"shoal/sim/history"
)

// Mode selects how a run injects faults.
type Mode string

// The modes. A storm has overlapping faults on any machines, even a majority. Safety invariants must hold during a storm, but availability is not
// required.
const (
	// OneByOne ends each fault, and waits for its victims to be ready, before the next. Most client requests must succeed throughout.
	OneByOne Mode = ""
	// Safety is a storm, after which everything is healed.
	Safety Mode = "safety"
	// Liveness is a storm, after which only a core with a quorum of every shard is healed. The core must converge without the rest.
	Liveness Mode = "liveness"
)

// storm injects overlapping random faults until the given time, at most one per machine at once, and waits until all have ended.
func (n *nemesis) storm(ctx context.Context, until time.Time) error {
	var faults sync.WaitGroup
	var mu sync.Mutex
	hurt, clocks := map[*Machine]bool{}, false
	for time.Now().Before(until) && ctx.Err() == nil {
		kind := n.kinds[n.rng.IntN(len(n.kinds))]
		victims := n.fleet.Machines()
		n.rng.Shuffle(len(victims), func(i, j int) { victims[i], victims[j] = victims[j], victims[i] })
		some := victims[:1+n.rng.IntN(len(victims))]
		lasts := time.Second + time.Duration(n.rng.Int64N(int64(20*time.Second)))
		then := time.Duration(n.rng.Int64N(int64(6 * time.Second)))
		mu.Lock()
		switch {
		case kind.clock && clocks:
			some = nil
		case kind.clock:
			some = kind.machines(victims)
		}
		some = slices.DeleteFunc(some, func(m *Machine) bool { return hurt[m] })
		for _, m := range some {
			hurt[m] = true
		}
		clocks = clocks || kind.clock && len(some) > 0
		mu.Unlock()
		if len(some) > 0 {
			n.owner.report.Faults++
			faults.Go(func() {
				n.inject(ctx, kind, some, lasts)
				mu.Lock()
				defer mu.Unlock()
				for _, m := range some {
					delete(hurt, m)
				}
				clocks = clocks && !kind.clock
			})
		}
		_ = sleep.For(ctx, then)
	}
	faults.Wait()
	return ctx.Err()
}

// inject starts a fault, waits for its duration, and reverts it.
func (n *nemesis) inject(ctx context.Context, kind Fault, victims []*Machine, lasts time.Duration) {
	names := namesOf(victims)
	n.owner.note("%s%s for %.1f s", kind.Name, names, lasts.Seconds())
	n.owner.setFaulty(victims, true, kind.power)
	recorder := n.owner.users.crowd.Recorder
	began := recorder.Now()
	kind.begin(n.fleet, victims)
	_ = sleep.For(ctx, lasts) // the fault is reverted even if the run is cancelled
	kind.end(n.fleet, victims)
	n.owner.note("%s%s is over", kind.Name, names)
	minority := n.owner.plan.Mode == OneByOne && 2*len(withoutGuests(victims)) < len(n.fleet.trusted())
	recorder.Fault(history.Fault{Kind: kind.Name, What: kind.Name + names, Begin: began, End: recorder.Now(), Minority: minority})
}

func namesOf(machines []*Machine) string {
	names := ""
	for _, m := range machines {
		names += " " + m.Name
	}
	return names
}

// calm ends a storm. It heals everything or, in liveness mode, only a core; the other machines are then isolated or powered off.
func (n *nemesis) calm(ctx context.Context) error {
	n.fleet.Network.SetWeather(Calm)
	all := n.fleet.Machines()
	for _, m := range all {
		if !n.fleet.Running(m) {
			n.fleet.Start(m)
		}
	}
	if n.owner.plan.Mode != Liveness {
		n.owner.setFaulty(all, false, false)
		return nil
	}
	core, rest, err := n.chooseCore(ctx, all)
	if err != nil {
		return err
	}
	dark := n.rng.IntN(2) == 0
	n.owner.note("from now on%s have to do without%s", namesOf(core), namesOf(rest))
	n.owner.setFaulty(core, false, false)
	n.owner.setFaulty(rest, true, dark)
	for _, m := range rest {
		if dark {
			n.fleet.Crash(m)
		} else {
			n.fleet.Isolate(m, true)
		}
	}
	n.owner.core = core
	return nil
}

// chooseCore draws a set of machines with a quorum of every shard. The set is as small as a bare majority of all machines, if possible.
func (n *nemesis) chooseCore(ctx context.Context, all []*Machine) (core, rest []*Machine, err error) {
	for range 600 {
		groups := n.fleet.groups()
		n.rng.Shuffle(len(all), func(i, j int) { all[i], all[j] = all[j], all[i] })
		for size := len(all)/2 + 1; size < len(all); size++ {
			ids := map[string]bool{}
			for _, m := range all[:size] {
				ids[m.ID()] = true
			}
			if haveAllQuorums(groups, ids, n.fleet.shards()) {
				return slices.Clone(all[:size]), slices.Clone(all[size:]), nil
			}
		}
		if err := sleep.For(ctx, 100*time.Millisecond); err != nil {
			return nil, nil, err
		}
	}
	return nil, nil, errors.New("a minute after the storm no core holds a majority of every shard")
}

// haveAllQuorums reports whether the peers include a quorum of every shard. Each shard must have a leader in groups.
func haveAllQuorums(groups map[uint64]consensus.ShardStatus, peers map[string]bool, shards map[uint64]bool) bool {
	for shard := range shards {
		group, led := groups[shard]
		voters, held := 0, 0
		for _, member := range group.Members {
			if member.Voter {
				voters++
				if peers[member.Peer] {
					held++
				}
			}
		}
		if !led || 2*held <= voters {
			return false
		}
	}
	return len(shards) > 0
}

// shards returns all shards that any peer knows.
func (f *Fleet) shards() map[uint64]bool {
	shards := map[uint64]bool{}
	for _, m := range f.trusted() {
		if inside, there := f.Inside(m); there {
			for _, shard := range inside.Store.Shards() {
				shards[shard] = true
			}
		}
	}
	return shards
}

// runNemesis injects faults according to the plan's mode.
func (r *run) runNemesis(ctx context.Context, n *nemesis) error {
	until := time.Now().Add(r.plan.For)
	if r.plan.Mode == OneByOne {
		return n.run(ctx, until)
	}
	if err := n.storm(ctx, until); err != nil {
		return err
	}
	if err := n.calm(ctx); err != nil {
		return fmt.Errorf("after the storm: %w", err)
	}
	return nil
}
