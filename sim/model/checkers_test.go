package model

import (
	"go/ast"
	"go/parser"
	"go/token"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"
)

// TestEveryCheckerIsListed finds the checker names in the sources of this package and sim/history. An unlisted checker would be missing from reports.
func TestEveryCheckerIsListed(t *testing.T) {
	found := 0
	for file, prefix := range map[string]string{"check.go": "checker", "../history/check.go": "Check"} {
		parsed, err := parser.ParseFile(token.NewFileSet(), file, nil, 0)
		if err != nil {
			t.Fatal(err)
		}
		ast.Inspect(parsed, func(n ast.Node) bool {
			spec, is := n.(*ast.ValueSpec)
			if !is || len(spec.Values) != 1 || !strings.HasPrefix(spec.Names[0].Name, prefix) {
				return true
			}
			text, is := spec.Values[0].(*ast.BasicLit)
			if !is {
				return true
			}
			name, err := strconv.Unquote(text.Value)
			if err != nil {
				return true
			}
			found++
			if !slices.ContainsFunc(Checkers, func(c struct{ Name, Holds string }) bool { return c.Name == name && c.Holds != "" }) {
				t.Errorf("the checker %q of %s is not in Checkers", name, file)
			}
			return true
		})
	}
	if found < len(Checkers) {
		t.Errorf("%d names were found in the sources, %d are listed", found, len(Checkers))
	}
}

// TestEvictionsLoggedBeforeTheBrake reproduces random seed 881000766. A leader decides to evict from the only lost node, and the shard loses its
// voters while the entry is in their logs. When the voters return, most of the zone is lost, and the new leader commits the entry.
func TestEvictionsLoggedBeforeTheBrake(t *testing.T) {
	t.Parallel()
	evictions := 0
	for seed := range uint64(5) {
		cfg := swarm(seed)
		cfg.Nodes, cfg.Shards, cfg.Random, cfg.ReadyWithin, cfg.Length = 12, 1, Swarm{}, 0, time.Minute
		cfg.Workloads = []Workload{{Name: "web", Replicas: 16, Requests: list("250m", "128Mi", "")}}
		cfg.Faults = []Fault{
			{At: 20 * time.Second, Kind: Crash, Target: "n2"},
			{At: 26 * time.Second, Kind: Delay, Target: "leader 1", By: 300 * time.Millisecond, For: 5 * time.Second},
			{At: 27300 * time.Millisecond, Kind: Crash, Target: "shard 1", For: 12 * time.Second},
			{At: 30 * time.Second, Kind: Crash, Target: "n5,n8,n11"},
		}
		outcome, err := Run(cfg)
		if err != nil || len(outcome.Violations) > 0 || !outcome.Braked["b"] {
			t.Errorf("seed %d: %v, brakes %v: %v", seed, err, outcome.Braked, outcome.Violations)
		}
		evictions += outcome.Evictions
	}
	if evictions == 0 {
		t.Error("nothing was evicted: the story does not show any more what it is about")
	}
}

// TestServicesOfManyPods verifies that the checkers accept a correct Service with several EndpointSlices.
func TestServicesOfManyPods(t *testing.T) {
	t.Parallel()
	cfg := swarm(1)
	cfg.Nodes, cfg.Random, cfg.Length, cfg.ReadyWithin = 40, Swarm{}, time.Minute, 20*time.Second
	cfg.Workloads = []Workload{{Name: "api", Replicas: 260, Requests: list("100m", "64Mi", "")}}
	cfg.Faults = []Fault{{At: 20 * time.Second, Kind: Crash, Target: "n3,n7,n11"}}
	if outcome, err := Run(cfg); err != nil || len(outcome.Violations) > 0 || outcome.Evictions == 0 {
		t.Errorf("%v, %d evictions: %v", err, outcome.Evictions, outcome.Violations)
	}
}
