package sim

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"shoal/placement/replvol"
	"shoal/sim/model"
)

const formExpect = "expect ready within DURATION, expect not ready, expect brake ZONE, expect no brake, expect [no] volume STATE, or " +
	"expect lost|evictions|elections|fenced|refused|flushes|moves|frozen|killed|made|dropped =|<|> NUMBER"

// countNames are the counters that an expectation can compare, in the order in which counts returns them.
var countNames = []string{"lost", "evictions", "elections", "fenced", "refused", "flushes", "moves", "frozen", "killed", "made", "dropped"}

func counts(o model.Outcome) []int {
	return []int{o.Lost, o.Evictions, o.Elections, o.Fenced, o.Refused, o.Flushes, o.Moves, o.Frozen, o.Killed, o.Made, o.Dropped}
}

// Expectation is an "expect" line of a scenario.
type Expectation struct {
	Line int
	Text string
	Zone string // the zone of "expect brake ZONE"
	// Holds reports whether an outcome meets the expectation, and describes the actual result.
	Holds func(model.Outcome) (ok bool, got string)
}

func (p *parser) parseExpectation(r *reader, text string) {
	text, _, _ = strings.Cut(text, "#")
	e := Expectation{Line: r.line, Text: strings.Join(strings.Fields(text), " ")}
	switch what := r.word(); what {
	case "ready":
		r.keyword("within")
		bound := r.duration(time.Millisecond)
		p.scenario.Config.ReadyWithin = bound
		e.Holds = func(o model.Outcome) (bool, string) {
			return o.Settled >= 0 && o.Settled <= bound, settled(o)
		}
	case "not":
		r.keyword("ready")
		e.Holds = func(o model.Outcome) (bool, string) { return o.Settled < 0, settled(o) }
	case "brake":
		e.Zone = r.word()
		e.Holds = func(o model.Outcome) (bool, string) { return o.Braked[e.Zone], braked(o) }
	case "no":
		if r.optional("volume") {
			e.Holds = r.volumeState(false)
			break
		}
		r.keyword("brake")
		e.Holds = func(o model.Outcome) (bool, string) { return len(o.Braked) == 0, braked(o) }
	case "volume":
		e.Holds = r.volumeState(true)
	default:
		if !slices.Contains(countNames, what) {
			r.failMeant(what, append([]string{"ready", "not", "brake", "no", "volume"}, countNames...), "%q cannot be expected", what)
		}
		e.Holds = r.comparison(what)
	}
	p.scenario.Expects = append(p.scenario.Expects, e)
}

func settled(o model.Outcome) string {
	if o.Settled < 0 {
		return "not ready at the end"
	}
	return fmt.Sprintf("ready %s after the last fault", o.Settled.Round(time.Millisecond))
}

func braked(o model.Outcome) string {
	var zones []string
	for zone := range o.Braked {
		zones = append(zones, zone)
	}
	if len(zones) == 0 {
		return "no brake"
	}
	slices.Sort(zones)
	return "brake in zone " + strings.Join(zones, ", ")
}

// volumeState reads a volume state. It returns a check that some volume reached the state or, if ever is false, that none did.
func (r *reader) volumeState(ever bool) func(model.Outcome) (bool, string) {
	states := []string{string(replvol.Healthy), string(replvol.Degraded), string(replvol.Damaged), string(replvol.Unavailable), string(replvol.Unsure)}
	state := r.word()
	if r.err == nil && !slices.Contains(states, state) {
		r.failMeant(state, states, "%q is not a volume state: they are %s", state, strings.Join(states, ", "))
	}
	return func(o model.Outcome) (bool, string) {
		were := slices.DeleteFunc(slices.Clone(states), func(s string) bool { return !o.VolumeStates[replvol.State(s)] })
		return slices.Contains(were, state) == ever, "volumes were " + cmp.Or(strings.Join(were, ", "), "not made")
	}
}

func (r *reader) comparison(what string) func(model.Outcome) (bool, string) {
	operator := r.word()
	if r.err == nil && !slices.Contains([]string{"=", "<", ">"}, operator) {
		r.fail("%q does not compare", operator)
	}
	bound := r.number(0, 1<<40)
	return func(o model.Outcome) (bool, string) {
		got := counts(o)[slices.Index(countNames, what)]
		ok := operator == "=" && got == bound || operator == "<" && got < bound || operator == ">" && got > bound
		return ok, fmt.Sprintf("%s: %d", what, got)
	}
}
