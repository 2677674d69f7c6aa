package sim

import (
	"context"
	"fmt"
	"io"
	"slices"
	"time"

	"shoal/sim/model"
)

// Result is the result of running a scenario.
type Result struct {
	Scenario *Scenario
	Outcome  model.Outcome
	Events   []model.Event
	Samples  []model.Sample
	// Took is the wall time of the run. Simulated is the virtual time, which is less than the scenario's length if the run was stopped.
	Took, Simulated time.Duration
	Checks          []Check
}

// Check is the verdict of a checker or an expectation.
type Check struct {
	Name  string // the checker's name, or "line 7"
	Line  int    // the expectation's line; 0 for a checker
	Says  string // the invariant or the expectation
	OK    bool
	Found []string // the violations, or an expectation's actual result
}

// Options configure a run. All are optional.
type Options struct {
	// Trace receives a line for everything that happens.
	Trace io.Writer
	// Progress is called for every sample.
	Progress func(model.Sample)
	// Samples is the number of samples to take; the default is 600.
	Samples int
}

const defaultSamples = 600

// maxEvents limits the events kept from a long run of a large cluster. Later events are only counted.
const maxEvents = 200_000

// Run simulates the scenario and evaluates its checks. If ctx is cancelled first, Run returns the partial result, without checks, and an error.
func (s *Scenario) Run(ctx context.Context, o Options) (*Result, error) {
	result := &Result{Scenario: s}
	cfg := s.Config
	cfg.Trace = o.Trace
	if o.Samples < 1 {
		o.Samples = defaultSamples
	}
	cfg.SampleEvery = max(cfg.Length/time.Duration(o.Samples), 50*time.Millisecond)
	cfg.Observer = &observer{result: result, progress: o.Progress}
	begun := time.Now()
	outcome, err := model.RunContext(ctx, cfg)
	result.Outcome, result.Took = outcome, time.Since(begun)
	if n := len(result.Samples); n > 0 {
		result.Simulated = result.Samples[n-1].At
	}
	if err != nil {
		return result, err
	}
	result.Simulated = cfg.Length
	result.evaluate()
	return result, nil
}

type observer struct {
	result   *Result
	progress func(model.Sample)
}

// Event records an event.
func (o *observer) Event(e model.Event) {
	if len(o.result.Events) < maxEvents {
		o.result.Events = append(o.result.Events, e)
	}
}

// Sample records a sample and reports progress.
func (o *observer) Sample(s model.Sample) {
	o.result.Samples = append(o.result.Samples, s)
	if o.progress != nil {
		o.progress(s)
	}
}

// evaluate adds a Check for each expectation, and for each checker that applies to the scenario.
func (r *Result) evaluate() {
	for _, checker := range model.Checkers {
		if !r.Scenario.Config.Looks(checker.Name) {
			continue
		}
		check := Check{Name: checker.Name, Says: checker.Holds, OK: true}
		for _, v := range r.Outcome.Violations {
			if v.Checker == checker.Name {
				check.OK = false
				check.Found = append(check.Found, fmt.Sprintf("%s: %s", v.At.Round(time.Millisecond), v.Message))
			}
		}
		r.Checks = append(r.Checks, check)
	}
	for _, v := range r.Outcome.Violations {
		if !slices.ContainsFunc(r.Checks, func(c Check) bool { return c.Name == v.Checker }) {
			r.Checks = append(r.Checks, Check{Name: v.Checker, Says: "finds nothing", Found: []string{v.String()}})
		}
	}
	for _, e := range r.Scenario.Expects {
		ok, got := e.Holds(r.Outcome)
		r.Checks = append(r.Checks, Check{Name: fmt.Sprintf("line %d", e.Line), Line: e.Line, Says: e.Text, OK: ok, Found: []string{got}})
	}
}

// Failed returns the checks that failed.
func (r *Result) Failed() []Check {
	var failed []Check
	for _, c := range r.Checks {
		if !c.OK {
			failed = append(failed, c)
		}
	}
	return failed
}
