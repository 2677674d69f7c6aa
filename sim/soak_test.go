package sim

import (
	"context"
	"os"
	"strconv"
	"strings"
	"testing"
	"time"

	"shoal/internal/testkit/testseed"
)

// TestDrawnSeeds simulates the random scenarios of a few fixed seeds, and of as many fresh seeds as SHOAL_SIM_FRESH says; `just sim` sets six. Runs
// are deterministic, so a failure of a fresh seed can be reproduced.
func TestDrawnSeeds(t *testing.T) {
	drawn(t, "fixed", 3, 4)
	if text := os.Getenv("SHOAL_SIM_FRESH"); text != "" {
		seeds, err := strconv.Atoi(text)
		if err != nil || seeds < 1 {
			t.Fatalf("SHOAL_SIM_FRESH is %q; expected: how many seeds", text)
		}
		drawn(t, "fresh", testseed.Rand(t).Uint64N(1_000_000_000), seeds)
	}
}

func drawn(t *testing.T, which string, first uint64, seeds int) {
	t.Helper()
	soak := Soak{Seed: first, Seeds: seeds, Workers: 2, Failed: func(r *Result) {
		s := r.Scenario
		for _, check := range r.Failed() {
			t.Errorf("seed %d: %s: %v", s.Config.Seed, check.Name, check.Found)
		}
		if found, is := r.Violated(); is {
			ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
			defer cancel()
			shrunk := s.Shrink(ctx, found, ShrinkOptions{})
			shrunk.Scenario.Title = shrunk.Describe(s, "this tree")
			t.Logf("Save this, and run it with `peer sim run FILE`:\n\n%s", shrunk.Scenario.Text())
		}
	}}
	done, err := soak.Run(t.Context())
	if err != nil || done.Seeds != seeds {
		t.Errorf("%d of %d seeds were simulated: %v", done.Seeds, seeds, err)
	}
	t.Logf("simulated: %d %s seeds (%d to %d), %s of virtual time", done.Seeds, which, first, done.Next-1, done.Virtual)
}

// TestSoaksStop cancels a running soak. Interrupted seeds must not be counted.
func TestSoaksStop(t *testing.T) {
	ctx, stop := context.WithCancel(t.Context())
	done, err := Soak{Seed: 1, Workers: 2, Progress: func(s Soaked) {
		if s.Seeds == 2 {
			stop()
		}
	}}.Run(ctx)
	if err != nil || done.Seeds < 2 || done.Seeds > 3 || done.Virtual < 4*time.Minute {
		t.Errorf("%+v, %v", done, err)
	}
}

// TestDrawnScenariosCanBeWritten checks that random scenarios survive formatting and parsing.
func TestDrawnScenariosCanBeWritten(t *testing.T) {
	for seed := range uint64(200) {
		s, err := Drawn(seed)
		if err != nil {
			t.Fatal(err)
		}
		again, err := Parse(strings.NewReader(s.Text()), s.Name+".txt")
		if err != nil || again.Text() != s.Text() {
			t.Fatalf("seed %d is written as\n%s\nwhich is read with %v", seed, s.Text(), err)
		}
	}
}
