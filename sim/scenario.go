// Package sim parses scenarios: short texts that describe a cluster, its faults and the expected outcome. It runs them, keeps their results, and
// minimizes failing ones. The simulation is in sim/model, reports are in sim/report, and `peer sim faults` lists the syntax.
package sim

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"time"

	"shoal/internal/textfile"
	"shoal/sim/model"
)

// Scenario is a parsed scenario file.
type Scenario struct {
	// Name is the file name without its extension. Title is the file's leading comment, joined into one line.
	Name, Title string
	Config      model.Config
	Expects     []Expectation
	// LeftOut lists the kinds in the manifest directories that are not simulated.
	LeftOut []string

	marks []mark
}

// mark is the position of a fault in the file, for error messages.
type mark struct {
	line, column int
	form         string
	fault        model.Fault
	joins        int // machines added by all repetitions of the fault
}

// Limits of a scenario. They are far above what a machine can simulate in a day, and keep a typo from exhausting its memory.
const (
	maxNodes    = 20_000
	maxShards   = 1024
	maxPods     = 4_000_000
	maxVolumes  = 10_000
	maxCopies   = 3 // the most that a storage class allows
	maxFaults   = 100_000
	maxClients  = 10_000
	maxWrites   = 100_000 // per second, in an overload
	shortest    = time.Millisecond
	longest     = 1000 * time.Hour
	maxLineSize = 1 << 16
	maxText     = 64 << 20
)

// Parse reads a scenario. It returns a *SyntaxError or the reader's error. Manifest directories are relative to the file name, which may be empty.
func Parse(r io.Reader, name string) (*Scenario, error) {
	s := &Scenario{Config: model.Config{Seed: 1, Zones: 1, Shards: 1, Operators: true}}
	p := &parser{scenario: s, file: name, dir: filepath.Dir(name)}
	if name != "" {
		s.Name = strings.TrimSuffix(filepath.Base(name), ".txt")
	}
	text, err := textfile.ReadAll(r, maxText)
	if err != nil {
		return nil, fmt.Errorf("the scenario %w", err)
	}
	for line := range strings.Lines(text) {
		p.line++
		if len(line) > maxLineSize {
			return nil, p.syntaxError(p.line, 0, "the line is longer than 64 KiB", formDirective)
		}
		if err := p.parseLine(strings.TrimSuffix(line, "\n")); err != nil {
			return nil, err
		}
	}
	if err := p.finish(); err != nil {
		return nil, err
	}
	return s, nil
}

// Open reads a scenario file or, if the file does not exist, the built-in scenario of that name.
func Open(name string) (*Scenario, error) {
	file, err := os.Open(name)
	if errors.Is(err, os.ErrNotExist) {
		text, known := builtin(name)
		if !known {
			return nil, unknownScenario(name)
		}
		return Parse(strings.NewReader(text), filepath.Base(name))
	}
	if err != nil {
		return nil, err
	}
	defer file.Close()
	if info, err := file.Stat(); err == nil && info.IsDir() {
		return nil, fmt.Errorf("%s is a directory; expected: a scenario, or a name of `peer sim list`", name)
	}
	return Parse(file, name)
}

// Faults returns all faults of the scenario in time order, including the random ones.
func (s *Scenario) Faults() []model.Fault { return s.Config.AllFaults() }

// End returns the time at which the last fault ends.
func (s *Scenario) End() time.Duration {
	var end time.Duration
	for _, f := range s.Faults() {
		end = max(end, f.At+f.For)
	}
	return end
}

// Change overrides the seed, the number of nodes or the length; nil and 0 keep the current value. It returns an error if a limit is exceeded or a
// fault is no longer valid.
func (s *Scenario) Change(seed *uint64, nodes int, length time.Duration) error {
	if seed != nil {
		s.Config.Seed = *seed
	}
	if nodes != 0 {
		s.Config.Nodes = nodes
		s.countDaemons()
	}
	if length != 0 {
		s.Config.Length = length
	}
	if s.Config.Nodes < 1 || s.Config.Nodes > maxNodes {
		return fmt.Errorf("%d nodes cannot be simulated; expected: 1 to %d", s.Config.Nodes, maxNodes)
	}
	if s.Config.Length > longest {
		return fmt.Errorf("%s cannot be simulated; expected: at most %s", s.Config.Length, longest)
	}
	for _, f := range s.Faults() {
		if err := f.Check(s.Config.Nodes, s.Config.Zones, s.Config.Shards); err != nil {
			return fmt.Errorf("at %s: %w", f.At, err)
		}
		if f.At > s.Config.Length {
			return fmt.Errorf("%s is less than the scenario needs: %s happens at %s", s.Config.Length, f.Kind, f.At)
		}
	}
	return nil
}
