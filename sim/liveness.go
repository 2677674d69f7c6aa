package sim

import (
	"time"

	"shoal/sim/model"
)

// Timing of liveness mode: the delay from the start of the last fault until the core is healed, the deadline for convergence, and how long the run
// continues. The deadline is long because a replica that was being built on a peer outside the core is reassigned only after that peer has been dead
// for a minute. The meta leader counts that minute from the start of its leadership, which leader balancing can delay by 30 s.
const (
	coreAfter  = time.Second
	coreWithin = 100 * time.Second
	coreQuiet  = 110 * time.Second
)

// Liveness converts the scenario to liveness mode. The faults are unchanged, but after the last one has started, a random core with a quorum of every
// shard is healed. All other machines keep their faults and stay unreachable, and the core must converge within coreWithin. The scenario's own
// expectations are dropped, because they assume that everything heals. A scenario that already has a core fault is left unchanged.
func (s *Scenario) Liveness() error {
	var last time.Duration
	for _, f := range s.Faults() {
		if f.Kind == model.Core {
			return nil
		}
		last = max(last, f.At)
	}
	at := last + coreAfter
	s.Config.Faults = append(s.Config.Faults, model.Fault{At: at, Kind: model.Core, Target: "quorum"})
	s.Config.Length = max(s.Config.Length, at+coreQuiet)
	s.Name += "-liveness"
	s.Expects = nil
	return s.Expect("expect ready within " + coreWithin.String())
}
