package sim

import (
	"context"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"shoal/sim/model"
)

// ShrinkOptions configure Shrink, which minimizes a scenario that violates an invariant so that a person can see the cause.
type ShrinkOptions struct {
	// Attempts limits the number of simulations; 0 means 400. The context limits the time.
	Attempts int
	// Progress, if set, is called after each attempt with the smallest failing scenario so far.
	Progress func(attempts int, shortest *Scenario)
}

// Shrunk is the result of Shrink.
type Shrunk struct {
	Scenario  *Scenario
	Violation model.Violation // the minimized scenario's violation, from the same checker as the original one
	Attempts  int
}

const (
	defaultAttempts = 400
	// firstFault is the time to which the first fault is moved: early for a short run, but after all pods have started.
	firstFault = 10 * time.Second
	// slack is added to the convergence deadline, so that the checker runs once more before the end.
	slack = time.Second
)

// Violated returns the result's first violation, if there is one.
func (r *Result) Violated() (model.Violation, bool) {
	if len(r.Outcome.Violations) == 0 {
		return model.Violation{}, false
	}
	return r.Outcome.Violations[0], true
}

// Shrink searches for a smaller scenario that violates the same checker: fewer faults, workloads, machines and shards, and less time. It returns the
// smallest one found when nothing more can be removed, the attempts are used up, or ctx is cancelled. Runs are deterministic, so one run decides each
// attempt.
//
// A fault is removed together with the action that reverts it, and capacity for all pods is kept, because a cluster that is never healed or is too
// small cannot be expected to converge. Expectations other than convergence are ignored: few of them would hold without the faults.
func (s *Scenario) Shrink(ctx context.Context, found model.Violation, o ShrinkOptions) Shrunk {
	if o.Attempts == 0 {
		o.Attempts = defaultAttempts
	}
	k := &shrinker{ctx: ctx, options: o, checker: found.Checker, minHeadroom: min(headroom(s.Config), 2),
		best: Shrunk{Scenario: s.expanded(found.Checker), Violation: found}}
	k.truncate(found)
	for before := math.Inf(1); k.mayContinue() && k.size() < before; {
		before = k.size()
		k.removeFaults()
		k.startEarlier()
		k.removeWorkloads()
		k.removeMachines()
		k.shorten()
	}
	k.best.Attempts = k.attempts
	return k.best
}

// expanded returns a copy of the scenario with its random faults listed explicitly. It drops all expectations, except for the convergence deadline if
// the checker needs that.
func (s *Scenario) expanded(checker string) *Scenario {
	p := *s
	p.Config.Faults, p.Config.Random = s.Faults(), model.Swarm{}
	p.Expects, p.marks = nil, nil
	p.Config.ReadyWithin = 0
	if within := s.Config.ReadyWithin; within > 0 && !p.Config.Looks(checker) {
		if err := p.Expect("expect ready within " + within.String()); err != nil {
			panic(err) // the duration was parsed from such a line
		}
	}
	return &p
}

type shrinker struct {
	ctx         context.Context
	options     ShrinkOptions
	checker     string
	minHeadroom float64 // the headroom that a variant must keep
	attempts    int
	best        Shrunk
}

func (k *shrinker) mayContinue() bool { return k.attempts < k.options.Attempts && k.ctx.Err() == nil }

// size returns the cost that shrinking minimizes.
func (k *shrinker) size() float64 {
	c := k.best.Scenario.Config
	size := 100*float64(len(c.Faults)) + float64(c.Nodes+c.Shards) + c.Length.Seconds()
	for _, w := range c.Workloads {
		size += 10 + math.Log2(float64(1+w.Replicas))
	}
	return size
}

// otherSeeds is how many more seeds are tried for a variant that passes with the current seed. Removing anything shifts all later random draws, which
// can hide the failure.
const otherSeeds = 2

// try runs a variant of the best scenario, and reports whether the same checker fails. If so, the variant becomes the best scenario.
func (k *shrinker) try(change func(*model.Config)) bool {
	for other := range uint64(1 + otherSeeds) {
		if k.mayContinue() && k.run(other, change) {
			return true
		}
	}
	return false
}

func (k *shrinker) run(other uint64, change func(*model.Config)) bool {
	variant := *k.best.Scenario
	c := &variant.Config
	c.Faults, c.Workloads = slices.Clone(c.Faults), slices.Clone(c.Workloads)
	c.Seed += other
	change(c)
	if k.checker == model.CheckerConvergence {
		if len(c.Faults) == 0 || headroom(*c) < k.minHeadroom {
			return false
		}
		c.Length = max(c.Length, variant.End()+c.ReadyWithin+slack)
	}
	k.attempts++
	outcome, err := model.RunContext(k.ctx, *c)
	ok := false
	if at := slices.IndexFunc(outcome.Violations, func(v model.Violation) bool { return v.Checker == k.checker }); err == nil && at >= 0 {
		k.best.Scenario, k.best.Violation, ok = &variant, outcome.Violations[at], true
	}
	if k.options.Progress != nil {
		k.options.Progress(k.attempts, k.best.Scenario)
	}
	return ok
}

// truncate removes the time and the faults after a violation.
func (k *shrinker) truncate(found model.Violation) {
	if c := k.best.Scenario.Config; found.At >= c.Length && k.checker != model.CheckerConvergence {
		// The violation was found at the end of the run, in the client history or the final state. The run must outlast the faults by an unknown
		// margin, so try two.
		for _, rest := range []time.Duration{5 * time.Second, 40 * time.Second} {
			if length := k.best.Scenario.End() + rest; length < c.Length && k.try(func(c *model.Config) { c.Length = length }) {
				return
			}
		}
		return
	}
	k.try(func(c *model.Config) {
		if k.checker == model.CheckerConvergence {
			c.Length = 0 // run extends the length to the convergence deadline
			return
		}
		c.Length = (found.At + time.Second).Truncate(time.Second) + time.Second
		c.Faults = slices.DeleteFunc(c.Faults, func(f model.Fault) bool { return f.At > found.At })
	})
}

func (k *shrinker) shorten() { k.truncate(k.best.Violation) }

// removeFaults removes ever smaller subsets of the faults, by delta debugging (Zeller and Hildebrandt, Simplifying and Isolating Failure-Inducing
// Input, 2002).
func (k *shrinker) removeFaults() {
	for parts := 2; k.mayContinue(); {
		all := units(k.best.Scenario.Config.Faults)
		if len(all) == 0 {
			return
		}
		parts = min(parts, len(all))
		less := false
		for i := range parts {
			gone := map[int]bool{}
			for _, unit := range all[i*len(all)/parts : (i+1)*len(all)/parts] {
				for _, index := range unit {
					gone[index] = true
				}
			}
			if less = k.try(func(c *model.Config) {
				var kept []model.Fault
				for index, f := range c.Faults {
					if !gone[index] {
						kept = append(kept, f)
					}
				}
				c.Faults = kept
			}); less {
				break
			}
		}
		switch {
		case less:
			parts = max(parts-1, 2)
		case parts == len(all):
			return
		default:
			parts *= 2
		}
	}
}

// units groups the indexes of faults that must be removed together: a fault and the action that reverts it.
func units(faults []model.Fault) [][]int {
	var all [][]int
	taken := make([]bool, len(faults))
	for i, f := range faults {
		if taken[i] {
			continue
		}
		unit := []int{i}
		form, _ := model.FormOf(f.Kind)
		for j := i + 1; j < len(faults) && form.Ends != "" && f.For == 0; j++ {
			if !taken[j] && faults[j].Kind == form.Ends && faults[j].Target == f.Target {
				taken[j] = true
				unit = append(unit, j)
				break
			}
		}
		all = append(all, unit)
	}
	return all
}

// startEarlier shifts all faults so that the first one happens at firstFault.
func (k *shrinker) startEarlier() {
	faults := k.best.Scenario.Config.Faults
	if len(faults) == 0 || faults[0].At <= firstFault {
		return
	}
	by := faults[0].At - firstFault
	k.try(func(c *model.Config) {
		for i := range c.Faults {
			c.Faults[i].At -= by
		}
		c.Length -= by
	})
}

func (k *shrinker) removeWorkloads() {
	if k.best.Scenario.Config.Operators {
		k.try(func(c *model.Config) { c.Operators = false })
	}
	for i := len(k.best.Scenario.Config.Workloads) - 1; i >= 0; i-- {
		if k.try(func(c *model.Config) { c.Workloads = slices.Delete(c.Workloads, i, i+1) }) {
			continue
		}
		if w := k.best.Scenario.Config.Workloads[i]; w.Folder != "" || w.Job != nil {
			continue // the manifest or the Job's completions fix the number of pods
		}
		for replicas := k.best.Scenario.Config.Workloads[i].Replicas / 2; replicas >= 1; replicas /= 2 {
			if !k.try(func(c *model.Config) { c.Workloads[i].Replicas = replicas }) {
				break
			}
		}
	}
}

func (k *shrinker) removeMachines() {
	for shards := k.best.Scenario.Config.Shards / 2; shards >= 1; shards /= 2 {
		if !k.try(func(c *model.Config) { c.Shards = shards }) {
			break
		}
	}
	for _, nodes := range []int{minNodes(k.best.Scenario.Config.Faults), k.best.Scenario.Config.Nodes / 2, k.best.Scenario.Config.Nodes - 1} {
		if c := k.best.Scenario.Config; nodes >= 1 && nodes < c.Nodes && nodes >= minNodes(c.Faults) {
			k.try(func(c *model.Config) { c.Nodes = nodes })
		}
	}
}

// minNodes returns the highest machine number that the faults name, and at least three, which a shard needs.
func minNodes(faults []model.Fault) int {
	most := 3
	for _, f := range faults {
		for _, name := range strings.FieldsFunc(f.Target+" "+f.Other, func(r rune) bool { return r == ' ' || r == ',' }) {
			if n, err := strconv.Atoi(strings.TrimPrefix(name, "n")); err == nil && strings.HasPrefix(name, "n") {
				most = max(most, n)
			}
		}
	}
	return most
}

// headroom returns the ratio of the cluster's capacity to its pods' requests, for the scarcest resource.
func headroom(c model.Config) float64 {
	asked := map[corev1.ResourceName]float64{}
	for _, w := range c.Workloads {
		asked[corev1.ResourcePods] += float64(w.Replicas)
		for name, q := range w.Requests {
			asked[name] += q.AsApproximateFloat64() * float64(w.Replicas)
		}
	}
	least := math.Inf(1)
	for name, sum := range asked {
		have := c.Allocatable[name]
		if sum > 0 {
			least = min(least, have.AsApproximateFloat64()*float64(c.Nodes)/sum)
		}
	}
	return least
}

// Describe returns the title for a minimized scenario.
func (k Shrunk) Describe(original *Scenario, version string) string {
	return fmt.Sprintf("Shrunk from %s, seed %d, by shoal %s: %d of %d faults and %d of %d nodes are left. It shows, at %s: %s: %s",
		original.Name, original.Config.Seed, version, len(units(k.Scenario.Config.Faults)), len(units(original.Faults())),
		k.Scenario.Config.Nodes, original.Config.Nodes, k.Violation.At.Round(time.Millisecond), k.Violation.Checker, k.Violation.Message)
}
