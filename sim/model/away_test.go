package model

import "testing"

// TestAwayUnderFaults stops peers on live hosts, for longer and shorter than the restart grace period, while the network and other machines fail. The
// host's singleton pods must stop in time, whichever peer was asked to vouch and whichever messages were lost.
func TestAwayUnderFaults(t *testing.T) {
	t.Parallel()
	from, to := seeds(t, 1, 6)
	for seed := from; seed <= to; seed++ {
		cfg := swarm(seed)
		faultsOf(Away, Away, Away, Cut, Part, Deaf, Mute, Lose, Delay, Freeze, Crash)(&cfg)
		outcome, err := Run(cfg)
		if err != nil {
			t.Fatal(err)
		}
		for _, violation := range outcome.Violations {
			t.Errorf("seed %d: %s", seed, violation)
		}
	}
}
