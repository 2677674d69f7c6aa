package fleet

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"shoal/consensus"
	"shoal/internal/sleep"
)

// Target selects the victims of a step's fault.
type Target string

// The targets. Leader and Follower are roles in the meta shard.
const (
	Follower Target = "a follower"
	Leader   Target = "the leader"
	All      Target = "all hosts" // except guests
	Guests   Target = "all guests"
)

// Step is one fault of a script. It starts in a converged fleet, in which each victim that is a full peer runs every kind of pod.
type Step struct {
	Fault  Fault
	Target Target
	For    time.Duration
	// Harmless means that no container may exit. Otherwise a victim may lose containers whose successors were placed.
	Harmless bool
	// Unnoticed means that no victim may be marked lost. Other machines must never be marked lost.
	Unnoticed bool
	// WritesWithin limits the time from the fault's end until every shard accepts writes through every peer; 0 means no limit.
	WritesWithin time.Duration
}

func (s Step) String() string { return fmt.Sprintf("%s of %s for %s", s.Fault.Name, s.Target, s.For) }

// lateEffects is how long a step is watched after the fleet has converged: a deadline that the fault started may still be running.
const lateEffects = 4 * time.Second

// playScript plays the steps in order.
func (r *run) playScript(ctx context.Context) error {
	for _, step := range r.plan.Script {
		if err := r.playStep(ctx, step); err != nil {
			return fmt.Errorf("%s: %w", step, err)
		}
	}
	return nil
}

func (r *run) playStep(ctx context.Context, step Step) error {
	victims, err := r.prepare(ctx, step.Target)
	if err != nil {
		return err
	}
	before, err := r.sampleStore(ctx)
	if err != nil {
		return err
	}
	r.note("%s", step)
	if !step.Harmless {
		r.expose(victims)
	}
	defer r.expose(nil)
	r.report.Faults++
	(&nemesis{fleet: r.fleet, owner: r}).inject(ctx, step.Fault, victims, step.For)
	ended := time.Now()
	if step.WritesWithin > 0 {
		r.checkRecovery(ctx, step)
	}
	if _, err := r.await(ctx, r.plan.Settle); err != nil {
		if ctx.Err() == nil {
			r.violate("convergence", "%s after the %s: %v", r.plan.Settle, step, err)
		}
		return err
	}
	r.setFaulty(victims, false, false)
	r.note("everything is as desired after %.1f s", time.Since(ended).Seconds())
	if err := sleep.For(ctx, lateEffects); err != nil {
		return err
	}
	after, err := r.sampleStore(ctx)
	if err != nil {
		return err
	}
	if step.Unnoticed {
		victims = nil
	}
	r.checkVerdicts(step, before, after, victims)
	return nil
}

// prepare returns a target's machines, once each runs every kind of pod. Leadership may move while pods start.
func (r *run) prepare(ctx context.Context, target Target) ([]*Machine, error) {
	for range 20 {
		victims := r.fleet.choose(target)
		lacking := slices.DeleteFunc(withoutGuests(victims), (*Machine).runsEveryKind)
		if len(victims) > 0 && len(lacking) == 0 {
			return victims, nil
		}
		for _, m := range lacking {
			if err := r.stock(ctx, m); err != nil {
				return nil, fmt.Errorf("starting pods on %s: %w", m.Name, err)
			}
		}
		if err := sleep.For(ctx, time.Second); err != nil {
			return nil, err
		}
	}
	return nil, errors.New("the meta shard has no stable leader")
}

// choose returns a target's machines, or nil while the meta shard has no leader.
func (f *Fleet) choose(target Target) []*Machine {
	all := f.trusted()
	leader := slices.IndexFunc(all, func(m *Machine) bool { return m.ID() == f.groups()[consensus.MetaShard].Leader })
	switch {
	case leader < 0:
		return nil
	case target == Guests:
		return guestsOf(f.Machines())
	case target == Leader:
		return all[leader : leader+1]
	case target == Follower:
		return []*Machine{all[(leader+1)%len(all)]}
	}
	return all
}

// expose makes these the only machines that may lose containers.
func (r *run) expose(machines []*Machine) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.exposed = map[*Machine]time.Time{}
	for _, m := range machines {
		r.exposed[m] = time.Now()
	}
}

// exposedSince returns since when a machine may lose containers, or zero if it may not.
func (r *run) exposedSince(m *Machine) time.Time {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.exposed[m]
}
