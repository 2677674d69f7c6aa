package testseed

import "testing"

func TestRandFollowsTheSeed(t *testing.T) {
	drawn := map[uint64]bool{}
	for _, seed := range []string{"", "1", "2"} {
		t.Setenv(variable, seed)
		first := Rand(t).Uint64()
		if again := Rand(t).Uint64(); again != first || drawn[first] {
			t.Errorf("seed %q gives %d and %d; other seeds gave %v", seed, first, again, drawn)
		}
		drawn[first] = true
	}
}
