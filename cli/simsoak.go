package cli

import (
	"context"
	"fmt"
	"math/rand/v2"
	"runtime"
	"time"

	"shoal/cli/client/stdio"
	"shoal/sim"
	"shoal/sim/report"
)

// simSoakCommand is `peer sim soak`.
type simSoakCommand struct {
	For    time.Duration `help:"Wall-clock time to run." default:"1h" placeholder:"DURATION"`
	Seed   *uint64       `help:"The first seed; later runs count up from it. Default: a new one." placeholder:"N"`
	Seeds  int           `help:"Stop after this many seeds." placeholder:"N"`
	Shrink time.Duration `help:"Time limit for minimizing a failing scenario." default:"1m" placeholder:"DURATION"`
	Folder string        `name:"output-dir" help:"Directory for failing scenarios and their reports." default:"soak-failures" placeholder:"DIR" type:"path"`
}

// Run simulates consecutive seeds, saves the failures, and prints a summary. Ctrl-C has the same effect as the time limit.
func (c *simSoakCommand) Run(ctx context.Context, std stdio.Streams) error {
	if c.For <= 0 || c.Seeds < 0 {
		return fmt.Errorf("nothing is simulated in %s with %d seeds", c.For, c.Seeds)
	}
	seed := rand.Uint64N(1_000_000) * 1000
	if c.Seed != nil {
		seed = *c.Seed
	}
	fmt.Fprintf(std.Out, "Simulating clusters of 3 to 12 peers under random faults, from seed %d, for %s. Failures go to %s. Ctrl-C ends it.\n",
		seed, c.For, c.Folder)
	begun := time.Now()
	limited, cancel := context.WithTimeout(ctx, c.For)
	defer cancel()
	p := newProgress(std.Err)
	var broken error
	done, err := sim.Soak{
		Seed: seed, Seeds: c.Seeds, Workers: runtime.GOMAXPROCS(0),
		Progress: func(s sim.Soaked) {
			p.show("%s: %d seeds, %s of virtual time, %d failed", time.Since(begun).Round(time.Second), s.Seeds, s.Virtual, s.Failures)
		},
		Failed: func(r *sim.Result) {
			p.clear()
			if err := c.saveFailure(limited, r, std); err != nil && broken == nil {
				broken = err
				cancel()
			}
		},
	}.Run(limited)
	p.clear()
	fmt.Fprintf(std.Out, "%d seeds (%d to %d), %s of virtual time in %s: %d failed\n", done.Seeds, seed, max(done.Next, seed+1)-1, done.Virtual,
		time.Since(begun).Round(time.Second), done.Failures)
	switch {
	case broken != nil:
		return broken
	case err != nil:
		return err
	case done.Failures > 0:
		return fmt.Errorf("%d of %d seeds violated an invariant; run the scenarios in %s again with `peer sim "+
			"run`", done.Failures, done.Seeds, c.Folder)
	}
	return nil
}

// saveFailure prints a short description of a failure, and saves its minimized scenario and its report.
func (c *simSoakCommand) saveFailure(ctx context.Context, r *sim.Result, std stdio.Streams) error {
	s := r.Scenario
	fmt.Fprintf(std.Out, "seed %d: %s\n", s.Config.Seed, report.Describe(s))
	found, is := r.Violated()
	if !is {
		for _, check := range r.Failed() {
			fmt.Fprintf(std.Out, "  ✗ %s, but: %v\n", check.Says, check.Found)
		}
		return nil
	}
	fmt.Fprintf(std.Out, "  ✗ %s\n", found)
	f := shrinkFlags{Shrink: c.Shrink, Folder: c.Folder}
	shrunk := sim.Shrunk{Scenario: s, Violation: found}
	if c.Shrink > 0 {
		shrunk = f.shrink(ctx, s, found, std)
	}
	path, err := f.save(s, shrunk)
	if err != nil {
		return err
	}
	fmt.Fprintf(std.Out, "  peer sim run %s\n", quoted(path))
	return writeReport(path+".html", r)
}
