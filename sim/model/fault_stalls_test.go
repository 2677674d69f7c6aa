package model

import (
	"testing"
	"time"
)

// TestPausesOfAllHosts verifies that the meta leader never mistakes its own pause for missed lease renewals.
func TestPausesOfAllHosts(t *testing.T) {
	t.Parallel()
	for _, kind := range []FaultKind{Freeze, Stall, Pause, StallDisk} {
		for _, seconds := range []time.Duration{1, 3, 7, 15, 40} {
			cfg := swarm(1)
			cfg.Nodes, cfg.Shards, cfg.NoClients, cfg.Random = 3, 1, true, Swarm{}
			cfg.Workloads = []Workload{{Name: "web", Replicas: 3}, {Name: "db", Stateful: true, Replicas: 3}}
			cfg.Faults = []Fault{{At: 10 * time.Second, Kind: kind, Target: "all", For: seconds * time.Second}}
			cfg.Length, cfg.ReadyWithin = (30+seconds)*time.Second, 15*time.Second
			outcome, err := Run(cfg)
			if err != nil || outcome.Lost > 0 || outcome.Evictions > 0 || len(outcome.Violations) > 0 {
				t.Errorf("%s: %d nodes lost, %d evictions, %v, %v", cfg.Faults[0], outcome.Lost, outcome.Evictions, outcome.Violations, err)
			}
		}
	}
}

// TestStallsUnderFaults overlaps paused machines and stalled disks with other faults.
func TestStallsUnderFaults(t *testing.T) {
	t.Parallel()
	from, to := seeds(t, 1, 4)
	for seed := from; seed <= to; seed++ {
		cfg := swarm(seed)
		cfg.Workloads = append(cfg.Workloads, ledger(seed))
		faultsOf(Pause, Pause, StallDisk, StallDisk, Cut, Kill, Crash, Away)(&cfg)
		outcome, err := Run(cfg)
		if err != nil {
			t.Fatal(err)
		}
		for _, violation := range outcome.Violations {
			t.Errorf("seed %d: %s", seed, violation)
		}
	}
}
