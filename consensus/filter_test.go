package consensus_test

import (
	"fmt"
	"slices"
	"testing"

	"shoal/consensus"
	"shoal/consensus/consensustest"
	"shoal/consensus/store"
)

// holderAndReader are a peer with all replicas and one with none.
func holderAndReader(t *testing.T, change func(*consensus.Config)) (holder, reader *consensus.Host) {
	t.Helper()
	network := consensustest.NewNetwork()
	holder = network.Open(t, "a", t.TempDir(), change)
	consensustest.Found(t, holder)
	return holder, network.Open(t, "b", t.TempDir(), change)
}

// changesUpTo reads a watch until it has marked a revision.
func changesUpTo(t *testing.T, w *consensus.Watch, rev store.Revision) (changes []string) {
	t.Helper()
	w.Mark(rev)
	for events := range w.Events() {
		for _, ev := range events {
			if !ev.Progress {
				changes = append(changes, fmt.Sprintf("%s %s>%s", ev.Key, ev.Prev, ev.Value))
			} else if ev.Revision >= rev {
				return changes
			}
		}
	}
	t.Fatalf("the watch has ended after %q: %v", changes, w.Err())
	return nil
}

// TestAPeerSendsWhatPassesTheSieve: what comes to be wanted, and what ceases to be, by a change or by its deletion.
func TestAPeerSendsWhatPassesTheSieve(t *testing.T) {
	holder, reader := holderAndReader(t, nil)
	first := mustPut(t, holder, 1, "/first", "")
	for _, put := range [][2]string{{"/p/1", "none"}, {"/p/1", "mine"}, {"/p/1", "theirs"}, {"/p/2", "mine"}} {
		mustPut(t, holder, 1, put[0], put[1])
	}
	mine := consensus.Filter{Containing: []byte("min")}
	list, err := reader.List(within(t, timeout), 1, consensus.ListOptions{Prefix: "/p/", Filter: mine}, consensus.Linearizable)
	if err != nil || len(list.KVs) != 1 || list.KVs[0].Key != "/p/2" || list.Count != 2 {
		t.Errorf("the list is %+v: %v", list, err)
	}
	deletions := store.Transaction{Ops: []store.Op{{Key: "/p/1", Delete: true}, {Key: "/p/2", Delete: true}}}
	if _, err := holder.Propose(within(t, timeout), 1, deletions); err != nil {
		t.Fatal(err)
	}
	last := mustPut(t, holder, 1, "/p/3", "theirs")
	for _, test := range []struct {
		filter consensus.Filter
		want   []string
	}{
		{mine, []string{"/p/1 none>mine", "/p/1 mine>theirs", "/p/2 >mine", "/p/2 mine>"}},
		{consensus.Filter{Containing: mine.Containing, NoPrev: true}, []string{"/p/1 >mine", "/p/1 >theirs", "/p/2 >mine", "/p/2 >"}},
		{consensus.Filter{NoValue: true, NoPrev: true}, []string{"/p/1 >", "/p/1 >", "/p/1 >", "/p/2 >", "/p/1 >", "/p/2 >", "/p/3 >"}},
		{consensus.Filter{}, []string{
			"/p/1 >none", "/p/1 none>mine", "/p/1 mine>theirs", "/p/2 >mine", "/p/1 theirs>", "/p/2 mine>", "/p/3 >theirs",
		}},
	} {
		w, err := reader.Watch(within(t, timeout), 1, consensus.WatchOptions{Prefix: "/p/", After: first, Filter: test.filter})
		if err != nil {
			t.Fatal(err)
		}
		if got := changesUpTo(t, w, last); !slices.Equal(got, test.want) {
			t.Errorf("%+v lets through %q, want %q", test.filter, got, test.want)
		}
	}
}

// TestAWatchThatIsSentNothingKeepsUp: it is told how far it has come, and so can go on when the history has forgotten where it began.
func TestAWatchThatIsSentNothingKeepsUp(t *testing.T) {
	holder, reader := holderAndReader(t, func(c *consensus.Config) { c.History.Bytes = 1 << 20 })
	first := mustPut(t, holder, 1, "/first", "")
	opts := consensus.WatchOptions{Prefix: "/p/", After: first, Filter: consensus.Filter{Containing: []byte("mine")}}
	w, err := reader.Watch(within(t, 2*timeout), 1, opts)
	if err != nil {
		t.Fatal(err)
	}
	changesUpTo(t, w, first) // who has asked for a mark sees the others too
	mustPut(t, holder, 1, "/p/1", fmt.Sprintf("%100000s", "theirs"))
	theirs := mustPut(t, holder, 1, "/p/1", "theirs") // what is replaced fills the history
	if events := <-w.Events(); len(events) != 1 || !events[0].Progress || events[0].Revision < theirs {
		t.Errorf("the watch has %d events instead of a mark at %v: %v", len(events), theirs, w.Err())
	}
}

// TestFilterEitherAndProjection: the projection here is a value's first letter.
func TestFilterEitherAndProjection(t *testing.T) {
	holder, reader := holderAndReader(t, func(c *consensus.Config) {
		c.Projections = map[string]consensus.Projection{"initial": func(value []byte) ([]byte, error) { return value[:1], nil }}
	})
	first := mustPut(t, holder, 1, "/first", "")
	var last store.Revision
	for _, put := range [][2]string{{"/p/a/1", "x1"}, {"/p/a/1", "x2"}, {"/p/a/1", "y2"}, {"/p/ab/1", "x1"}, {"/p/ab/1", "x mine"}, {"/p/c/1", "z"}} {
		last = mustPut(t, holder, 1, put[0], put[1])
	}
	for name, test := range map[string]struct {
		filter       consensus.Filter
		list, events []string
	}{
		"either": {
			consensus.Filter{Either: &consensus.Either{Prefixes: []string{"/p/a/", "/p/b/"}, Containing: []byte("mine")}},
			[]string{"y2", "x mine"}, []string{"/p/a/1 >x1", "/p/a/1 >x2", "/p/a/1 >y2", "/p/ab/1 >x mine"},
		},
		"projection": {
			consensus.Filter{Projection: "initial"},
			[]string{"y", "x", "z"}, []string{"/p/a/1 >x", "/p/a/1 >y", "/p/ab/1 >x", "/p/c/1 >z"},
		},
		"exception": {
			consensus.Filter{Projection: "initial", Except: "/p/ab/1"},
			[]string{"y", "x mine", "z"}, []string{"/p/a/1 >x", "/p/a/1 >y", "/p/ab/1 >x1", "/p/ab/1 >x mine", "/p/c/1 >z"},
		},
		"unknown projection": {
			consensus.Filter{Projection: "newer", Containing: []byte("2")},
			[]string{"y2"}, []string{"/p/a/1 >x2", "/p/a/1 >y2"},
		},
	} {
		test.filter.NoPrev = true
		list, err := reader.List(within(t, timeout), 1, consensus.ListOptions{Prefix: "/p/", Filter: test.filter}, consensus.Linearizable)
		var values []string
		for _, kv := range list.KVs {
			values = append(values, string(kv.Value))
		}
		if err != nil || !slices.Equal(values, test.list) {
			t.Errorf("%s: the list has %q, want %q: %v", name, values, test.list, err)
		}
		w, err := reader.Watch(within(t, timeout), 1, consensus.WatchOptions{Prefix: "/p/", After: first, Filter: test.filter})
		if err != nil {
			t.Fatal(err)
		}
		if got := changesUpTo(t, w, last); !slices.Equal(got, test.events) {
			t.Errorf("%s: the watch has %q, want %q", name, got, test.events)
		}
	}
	if kv, _, _, _ := holder.Get(within(t, timeout), 1, "/p/a/1", consensus.Local); string(kv.Value) != "y2" {
		t.Errorf("the stored value is now %q", kv.Value)
	}
}
