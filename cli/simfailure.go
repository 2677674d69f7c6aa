package cli

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"shoal/cli/client/stdio"
	"shoal/sim"
	"shoal/sim/model"
	"shoal/sim/report"
)

// shrinkFlags control how a failing scenario is minimized and saved.
type shrinkFlags struct {
	Shrink time.Duration `help:"Time limit for minimizing a failing scenario; 0s disables minimization." default:"1m" placeholder:"DURATION"`
	Folder string        `name:"output-dir" help:"Directory for failing scenarios." default:"." placeholder:"DIR" type:"path"`
}

// explain prints the command that reproduces a failed run. If the run violated an invariant, explain also minimizes the scenario
// and saves it.
func (f shrinkFlags) explain(ctx context.Context, result *sim.Result, reproduce string, std stdio.Streams) error {
	found, is := result.Violated()
	s := result.Scenario
	fmt.Fprintf(std.Out, "\nFailed with seed %d, version %s. To reproduce:\n\n    %s\n", s.Config.Seed, Version(), reproduce)
	if !is {
		return nil
	}
	shrunk := sim.Shrunk{Scenario: s, Violation: found}
	if f.Shrink > 0 {
		shrunk = f.shrink(ctx, s, found, std)
		fmt.Fprintf(std.Out, "\nThe shortest failing scenario found in %d attempts:\n\n%s\n", shrunk.Attempts, indent(shrunk.Scenario.Text()))
		fmt.Fprintf(std.Out, "  %s: %s: %s\n", shrunk.Violation.At.Round(time.Millisecond), shrunk.Violation.Checker, shrunk.Violation.Message)
	}
	path, err := f.save(s, shrunk)
	if err != nil {
		return err
	}
	_, err = fmt.Fprintf(std.Out, "\nSaved. To run it:\n\n    peer sim run %s\n", quoted(path))
	return err
}

func (f shrinkFlags) shrink(ctx context.Context, s *sim.Scenario, found model.Violation, std stdio.Streams) sim.Shrunk {
	ctx, cancel := context.WithTimeout(ctx, f.Shrink)
	defer cancel()
	p := newProgress(std.Err)
	defer p.clear()
	return s.Shrink(ctx, found, sim.ShrinkOptions{Progress: func(attempts int, shortest *sim.Scenario) {
		p.show("looking for a shorter scenario: %d attempts, %s", attempts, report.Describe(shortest))
	}})
}

// save writes a minimized scenario to the output directory. The file is named after the original scenario, its seed and the failed checker.
func (f shrinkFlags) save(s *sim.Scenario, shrunk sim.Shrunk) (string, error) {
	name := s.Name
	if seed := fmt.Sprintf("-%d", s.Config.Seed); !strings.Contains(name, seed) {
		name += "-seed" + seed
	}
	name = strings.TrimSuffix(name, "-"+shrunk.Violation.Checker) + "-" + shrunk.Violation.Checker + ".txt"
	path := filepath.Join(f.Folder, name)
	kept := *shrunk.Scenario
	kept.Title = shrunk.Describe(s, Version())
	if err := os.MkdirAll(f.Folder, 0o755); err != nil {
		return "", fmt.Errorf("the failing scenario cannot be saved: %w", err)
	}
	if err := os.WriteFile(path, []byte(kept.Text()), 0o644); err != nil {
		return "", fmt.Errorf("the failing scenario cannot be saved: %w", err)
	}
	return path, nil
}

// quoted quotes a path for a shell, if necessary.
func quoted(path string) string {
	if strings.ContainsAny(path, " \t'\"\\$&;|<>()*?#`!") {
		return "'" + strings.ReplaceAll(path, "'", `'\''`) + "'"
	}
	return path
}

func indent(text string) string {
	return "    " + strings.ReplaceAll(strings.TrimSpace(text), "\n", "\n    ") + "\n"
}
