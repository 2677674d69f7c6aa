package consensus_test

import (
	"errors"
	"testing"
	"time"

	"shoal/consensus"
)

// expires waits for the end of a watch that has nothing more to deliver, and whose reader has to list again.
func expires(t *testing.T, w *consensus.Watch) {
	t.Helper()
	select {
	case events, open := <-w.Events():
		if open || !errors.Is(w.Err(), consensus.ErrCompacted) {
			t.Errorf("the watch brings %v and ends with %v", events, w.Err())
		}
	case <-time.After(timeout):
		t.Error("the watch goes on, and its reader keeps what is lost")
	}
}

// TestWhoSawALostWriteListsAnew: the copy that a shard goes on from lacks a write, and no event will ever take that back.
func TestWhoSawALostWriteListsAnew(t *testing.T) {
	network, hosts, dirs := trio(t, nil)
	m := network.Open(t, "m", t.TempDir(), nil)
	place(t, m, 0, voters("m")...)
	lead(t, hosts, "b", 1)
	network.Cut("a", "b")
	network.Cut("a", "c")
	lost := mustPut(t, hosts["b"], 1, "/w/lost", "v")
	from := consensus.WatchOptions{Prefix: "/w/", After: lost, Stay: true}
	running, err := m.Watch(t.Context(), 1, from)
	if err != nil {
		t.Fatal(err)
	}
	if err := hosts["c"].Shutdown(within(t, time.Second)); err != nil { // while a is cut off
		t.Fatal(err)
	}
	crash(t, network, hosts["b"], "b", "a", "m")
	losses(t, hosts["a"], 1)
	if err := hosts["a"].Recover(within(t, timeout), []uint64{1}); err != nil {
		t.Fatal(err)
	}
	a := reopen(t, network, hosts["a"], "a", dirs["a"])
	expires(t, running)

	for name, h := range map[string]*consensus.Host{"with the replica": a, "without": m} {
		if _, err := h.Watch(t.Context(), 1, from); !errors.Is(err, consensus.ErrCompacted) {
			t.Errorf("a watch is resumed from the lost write, on a peer %s: %v", name, err)
		}
		list, err := h.List(within(t, timeout), 1, consensus.ListOptions{Prefix: "/w/lost"}, consensus.Local)
		if err != nil || len(list.KVs) != 0 {
			t.Fatalf("a peer %s lists %v: %v", name, list.KVs, err)
		}
		second, err := h.Watch(within(t, timeout), 1, consensus.WatchOptions{Prefix: "/w/", After: list.Revision})
		if err != nil {
			t.Fatal(err)
		}
		written := mustPut(t, h, 1, "/w/new", name)
		if events := <-second.Events(); len(events) != 1 || events[0].Revision != written {
			t.Errorf("after a new list, a peer %s sees %v: %v", name, events, second.Err())
		}
	}
}

// TestWhoFollowedAFormerGroupListsAnew: a majority that was given up has come back and confirmed a write, later than the recovery. From there, a watch
// would miss all that the recovered shard did before.
func TestWhoFollowedAFormerGroupListsAnew(t *testing.T) {
	g := newTwoGroups(t)
	for _, peer := range []string{"b", "c"} {
		g.network.Cut(peer, "a")
		g.network.Cut(peer, "m")
		g.hosts[peer] = g.network.Open(t, peer, g.dirs[peer], nil)
	}
	lost := mustPut(t, g.hosts["b"], 1, "k", "lost")
	w, err := g.hosts["b"].Watch(t.Context(), 1, consensus.WatchOptions{Prefix: "k", After: lost, Stay: true})
	if err != nil {
		t.Fatal(err)
	}
	g.end(t)
	expires(t, w)
}
