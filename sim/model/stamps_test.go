package model

import (
	"testing"
	"time"
)

// TestShardAheadOfTimeAcceptsWrites sets most clocks ahead for a while, so that revisions lie ten minutes in the future, and then overflows the
// shard's deduplication window. A peer that stamps below that window must be told and stamp again, instead of failing until time has caught up
// (random seed 990000233).
func TestShardAheadOfTimeAcceptsWrites(t *testing.T) {
	t.Parallel()
	cfg := Config{
		Seed: 1, Nodes: 3, Allocatable: list("4", "8Gi", "110"), Length: 130 * time.Second, ReadyWithin: 30 * time.Second,
		Workloads: []Workload{{Name: "web", Replicas: 6, Requests: list("250m", "128Mi", "")}},
		Faults: []Fault{
			{At: 10 * time.Second, Kind: Jump, Target: "n1,n2", By: 10 * time.Minute, For: 20 * time.Second},
			{At: 40 * time.Second, Kind: Overload, Count: 20, By: 20 * time.Millisecond, For: 30 * time.Second},
			{At: 80 * time.Second, Kind: Crash, Target: "n3", For: 20 * time.Second},
		},
	}
	m, err := newModel(cfg)
	if err != nil {
		t.Fatal(err)
	}
	for len(m.steps) > 0 && m.steps[0].at <= cfg.Length {
		m.next()
	}
	m.finish()
	for _, violation := range m.outcome.Violations {
		t.Error(violation)
	}
	if ahead := m.shards[1].leads.state.View().Revision().Time().Sub(m.time()); ahead < time.Minute {
		t.Errorf("the shard is %s ahead, which proves nothing", ahead)
	}
}
