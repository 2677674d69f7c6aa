package model

import (
	"testing"
	"time"
)

// liveness configures random faults, after which only the given core is healed.
func liveness(seed uint64, core string) Config {
	cfg := swarm(seed)
	cfg.Faults = []Fault{{At: 72 * time.Second, Kind: Core, Target: core}}
	cfg.Length, cfg.ReadyWithin = 182*time.Second, 100*time.Second
	return cfg
}

// TestCoreConverges heals a minimal viable set of machines after arbitrary faults. SHOAL_SIM_SEEDS=FROM-TO chooses the seeds.
func TestCoreConverges(t *testing.T) {
	t.Parallel()
	from, to := seeds(t, 1, 6)
	for seed := from; seed <= to; seed++ {
		outcome, err := Run(liveness(seed, "quorum"))
		if err != nil {
			t.Fatal(err)
		}
		for _, violation := range outcome.Violations {
			t.Errorf("seed %d: %s", seed, violation)
		}
		if outcome.Settled < 0 {
			t.Errorf("seed %d: the core was never as desired", seed)
		}
	}
}

// TestCoreTooSmallDoesNotConverge heals too few machines, to prove that the liveness check can fail.
func TestCoreTooSmallDoesNotConverge(t *testing.T) {
	t.Parallel()
	outcome, err := Run(liveness(1, "n1,n4"))
	if err != nil {
		t.Fatal(err)
	}
	if len(outcome.Violations) == 0 || outcome.Violations[0].Checker != checkerConvergence {
		t.Errorf("two machines of nine go on alone: %v", outcome.Violations)
	}
}

// TestQuorumIsMinimal draws cores. Each must be viable, and must not be viable without any one of its machines.
func TestQuorumIsMinimal(t *testing.T) {
	for seed := range uint64(20) {
		m, err := newModel(swarm(seed))
		if err != nil {
			t.Fatal(err)
		}
		core := m.quorum()
		if !m.viable(core) || len(core) == len(m.nodes) {
			t.Fatalf("seed %d: a core of %d of %d is not enough, or everybody", seed, len(core), len(m.nodes))
		}
		for i := range core {
			if less := append(append([]*node{}, core[:i]...), core[i+1:]...); m.viable(less) {
				t.Errorf("seed %d: %s can be spared", seed, core[i].name)
			}
		}
	}
}
