package census

import (
	"container/list"
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
)

type leaky struct {
	byName   map[string]int
	history  []string
	shared   sync.Map
	queue    list.List
	snapshot atomic.Pointer[leaky]
	pending  chan int
	self     any
	// Neither of these grows in every round.
	current, capped map[string]int
}

func TestCensusNamesWhatGrows(t *testing.T) { synctest.Test(t, namesWhatGrows) }

func namesWhatGrows(t *testing.T) {
	var running sync.WaitGroup
	t.Cleanup(running.Wait)
	dir := t.TempDir()
	root := &leaky{pending: make(chan int, 10), capped: map[string]int{}}
	root.self = root
	root.snapshot.Store(&leaky{byName: map[string]int{}})
	var rounds []Counts
	for round := range 4 {
		name := fmt.Sprint("churn-", round)
		root.snapshot.Load().byName[name] = round
		root.history = append(root.history, name)
		root.shared.Store(name, round)
		root.queue.PushBack(name)
		root.pending <- round
		root.current = map[string]int{name: round}
		root.capped[fmt.Sprint(round%3)] = round
		running.Go(func() { <-t.Context().Done() })
		synctest.Wait()
		if err := os.WriteFile(filepath.Join(dir, name), nil, 0o600); err != nil {
			t.Fatal(err)
		}
		counts := Counts{}
		counts.Heap(func(reflect.Type) bool { return false }, root)
		counts.Files("dir", dir, nil)
		dump := make([]byte, 1<<20)
		counts.Goroutines(string(dump[:runtime.Stack(dump, true)]))
		rounds = append(rounds, counts)
	}
	var got []string
	bounds := []Bound{{Names: `\.pending$`, Limit: "its capacity", Most: 10}, {Names: `\.history$`, Limit: "a limit that does not hold", Most: 3}}
	for _, growth := range Unbounded(Growing(1, rounds...), bounds) {
		got = append(got, growth.String())
	}
	const own = "shoal/internal/testkit/census."
	want := []string{
		"files dir/*: [1 2 3 4]", "goroutines in " + own + "namesWhatGrows.func1: [1 2 3 4]",
		own + "leaky.byName: [1 2 3 4]", own + "leaky.history: [1 2 3 4]", own + "leaky.queue: [2 3 4 5]", own + "leaky.shared: [1 2 3 4]",
	}
	if !slices.Equal(got, want) {
		t.Errorf("got %q", got)
	}
}

func TestLowerUncoversALeak(t *testing.T) {
	first := Counts{"descriptors": 5}
	if !first.Lower(Counts{"descriptors": 3}) || first.Lower(Counts{"descriptors": 4}) {
		t.Errorf("the census has settled at %v", first)
	}
	if growing := Growing(3, first, Counts{"descriptors": 6}); len(growing) != 1 {
		t.Errorf("transient descriptors hide the leak: %v", first)
	}
}
