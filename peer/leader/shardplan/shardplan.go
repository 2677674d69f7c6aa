// Package shardplan converts between shard records (consensus/shardmap) and the shard planner (placement/shards), which do not import each other. It
// is pure: the meta leader uses it with the real store, and sim/model with a simulated one.
package shardplan

import (
	"maps"
	"slices"

	"shoal/consensus/shardmap"
	"shoal/consensus/store"
	"shoal/placement/shards"
)

// Seen converts a shard's record for the planner. group is the raft membership as reported by a peer that knows the leader. If it is nil, the shard
// counts as busy.
func Seen(a shardmap.Assignment, leader string, group *shardmap.Members) shards.Assignment {
	seen := shards.Assignment{Shard: a.Shard, Leader: leader, Busy: true}
	for _, replica := range a.Replicas {
		seen.Replicas = append(seen.Replicas, shards.Replica{Peer: replica.Peer, Voter: replica.Voter})
	}
	if group != nil {
		seen.Busy = !a.SettledIn(*group)
		seen.Group = &shards.Group{Voters: slices.Collect(maps.Values(group.Voters)), Pending: a.Pending(*group)}
	}
	return seen
}

// Next returns the assignment after a step. Pass the zero Members for an unknown group.
func Next(a shardmap.Assignment, step shards.Step, group shardmap.Members) shardmap.Assignment {
	want := make([]shardmap.Want, 0, len(step.Want))
	for _, replica := range step.Want {
		want = append(want, shardmap.Want{Peer: replica.Peer, Voter: replica.Voter})
	}
	return a.Place(want, group)
}

// Write returns a transaction that stores an assignment, on the condition that its record still has the revision that was read.
func Write(next shardmap.Assignment, read store.Revision) store.Transaction {
	key := shardmap.Key(next.Shard)
	return store.Transaction{Conditions: []store.Condition{{Key: key, Revision: read}}, Ops: []store.Op{{Key: key, Value: next.Encode()}}}
}
