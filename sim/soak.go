package sim

import (
	"context"
	"math/rand/v2"
	"sync"
	"time"
)

// Soak simulates consecutive seeds, each with its own random cluster and faults, until the context is cancelled.
type Soak struct {
	Seed    uint64 // the first seed
	Seeds   int    // the number of seeds; 0 means no limit
	Workers int    // parallel simulations; 0 means one
	// Progress is called after each seed, and Failed for each result with a failed check. Both are optional, and calls are serialized.
	Progress func(Soaked)
	Failed   func(*Result)
}

// Soaked is the progress of a soak.
type Soaked struct {
	Seeds, Failures int
	Virtual         time.Duration
	Next            uint64 // the next seed
}

// Drawn returns the random scenario of a seed. The seed also determines the cluster's size and the length of the run.
func Drawn(seed uint64) (*Scenario, error) {
	rng := rand.New(rand.NewPCG(seed, 0x50a6))
	peers := 3 + rng.IntN(10)
	length := time.Duration(2+rng.IntN(7)) * time.Minute
	return Random(seed, peers, length)
}

// Run simulates until no seeds are left or ctx is cancelled, and returns the progress. It returns an error only if a scenario cannot be run.
func (o Soak) Run(ctx context.Context) (Soaked, error) {
	done := Soaked{Next: o.Seed}
	var mutex sync.Mutex
	var wrong error
	next := func() (uint64, bool) {
		mutex.Lock()
		defer mutex.Unlock()
		if wrong != nil || ctx.Err() != nil || o.Seeds > 0 && done.Next >= o.Seed+uint64(o.Seeds) {
			return 0, false
		}
		done.Next++
		return done.Next - 1, true
	}
	finished := func(result *Result, err error) {
		mutex.Lock()
		defer mutex.Unlock()
		switch {
		case ctx.Err() != nil: // the run was interrupted
			return
		case err != nil:
			wrong = err
			return
		}
		done.Seeds++
		done.Virtual += result.Simulated
		if len(result.Failed()) > 0 {
			done.Failures++
			if o.Failed != nil {
				o.Failed(result)
			}
		}
		if o.Progress != nil {
			o.Progress(done)
		}
	}
	var workers sync.WaitGroup
	for range max(o.Workers, 1) {
		workers.Go(func() {
			for seed, more := next(); more; seed, more = next() {
				scenario, err := Drawn(seed)
				if err != nil {
					finished(nil, err)
					return
				}
				finished(scenario.Run(ctx, Options{}))
			}
		})
	}
	workers.Wait()
	return done, wrong
}
