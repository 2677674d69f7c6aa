package consensus_test

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/lni/vfs"

	"shoal/consensus"
)

// TestAReadShowsWhatAWatchHasTold: nothing of raft reaches a follower, so its watch goes on at another peer. Who is woken by that watch and
// reads must not get the follower's old state. Without the others that state is all there is, and reads do not go on waiting for them,
// also if they have less time than an attempt takes.
func TestAReadShowsWhatAWatchHasTold(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network, hosts, _ := trio(t, func(c *consensus.Config) { c.FS = vfs.NewMem() })
		behind := hosts["c"]
		first := mustPut(t, hosts["a"], 1, "k", "old")
		eventually(t, "the follower answers from its own copy", func() error {
			if view, ready := behind.Local(1); !ready || view.Revision() < first {
				return errors.New("it has not caught up")
			}
			return nil
		})
		watch, err := behind.Watch(t.Context(), 1, consensus.WatchOptions{Prefix: "k", After: first, Stay: true})
		if err != nil {
			t.Fatal(err)
		}
		read := func(when, want string) {
			t.Helper()
			if kv, _, _, err := behind.Get(within(t, time.Second), 1, "k", consensus.Local); err != nil || string(kv.Value) != want {
				t.Errorf("%s the key is %q, want %q: %v", when, kv.Value, want, err)
			}
			list, err := behind.List(within(t, time.Second), 1, consensus.ListOptions{Prefix: "k"}, consensus.Local)
			if err != nil || len(list.KVs) != 1 || string(list.KVs[0].Value) != want {
				t.Errorf("%s the list is %+v, want %q: %v", when, list.KVs, want, err)
			}
		}
		network.Silence("a", "c", consensus.ServiceRaft)
		network.Silence("b", "c", consensus.ServiceRaft)
		mustPut(t, hosts["a"], 1, "k", "new")
		if events := <-watch.Events(); len(events) != 1 || string(events[0].Value) != "new" {
			t.Fatalf("the watch tells %v", events)
		}
		read("after the event", "new")

		network.Stall("c")
		read("when the others are silent", "old")
		begun := time.Now()
		read("and again", "old")
		if took := time.Since(begun); took > 0 {
			t.Errorf("reads still wait for them, for %s", took)
		}
	})
}
