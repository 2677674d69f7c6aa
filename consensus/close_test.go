package consensus_test

import (
	"testing"
	"time"

	"shoal/consensus"
	"shoal/consensus/consensustest"
	"shoal/consensus/store"
)

// TestClosingWhatIsPassedWritesNothing: a caller that needs a shard at a revision causes a write only if the shard is behind, also on a
// host without a replica.
func TestClosingWhatIsPassedWritesNothing(t *testing.T) {
	network := consensustest.NewNetwork()
	change := func(c *consensus.Config) { c.DataShards = 1 }
	with := network.Open(t, "a", t.TempDir(), change)
	consensustest.Found(t, with)
	without := network.Open(t, "b", t.TempDir(), change)
	at := mustPut(t, with, 1, "n", "0")
	written := consensus.Applied(with, 1)
	for _, h := range []*consensus.Host{with, without} {
		if reached, err := h.Close(within(t, timeout), 1, at); err != nil || reached != at {
			t.Errorf("closed up to %v, %v; it was at %v", reached, err, at)
		}
	}
	if now := consensus.Applied(with, 1); now != written {
		t.Errorf("%d entries were written", now-written)
	}
	if reached, err := without.Close(within(t, timeout), 1, at+1000); err != nil || reached < at+1000 {
		t.Errorf("closed up to %v, %v; %v was asked for", reached, err, at+1000)
	}
	if now := consensus.Applied(with, 1); now != written+1 {
		t.Errorf("%d entries were written, want 1", now-written)
	}
}

// TestPassingWritesOneEntry: a watch that waits for an idle shard makes it write once, and one that waits for a shard which has just written,
// and which this host has no copy of, nothing.
func TestPassingWritesOneEntry(t *testing.T) {
	network := consensustest.NewNetwork()
	change := func(c *consensus.Config) { c.DataShards = 1 }
	with := network.Open(t, "a", t.TempDir(), change)
	consensustest.Found(t, with)
	without := network.Open(t, "b", t.TempDir(), change)
	at := mustPut(t, with, 1, "n", "0")
	written := consensus.Applied(with, 1)
	if err := without.Pass(within(t, timeout), 1, at); err != nil {
		t.Error(err)
	}
	if now := consensus.Applied(with, 1); now != written {
		t.Errorf("%d entries were written", now-written)
	}
	time.Sleep(20 * time.Millisecond) // wall time: the clock must pass the last revision
	later := store.At(time.Now())
	for _, h := range []*consensus.Host{with, without} {
		if err := h.Pass(within(t, timeout), 1, later); err != nil {
			t.Error(err)
		}
	}
	if view, _ := with.Local(1); view.Revision() < later {
		t.Errorf("the shard is at %v, not past %v", view.Revision(), later)
	}
	if now := consensus.Applied(with, 1); now != written+1 {
		t.Errorf("%d entries were written, want 1", now-written)
	}
}
