package records

import (
	"context"
	"crypto/rand"
	"slices"

	"shoal/consensus"
)

// rebalanceKey is apart from setting.Replication, which older peers write back without the fields that they do not know.
const rebalanceKey = "/shoal/rebalance"

// When pods are rebalanced; with any other Mode they are not.
const (
	RebalanceOnce   = "once"
	RebalanceAlways = "always"
)

// Rebalancing says whether leaders move pods that sit badly.
type Rebalancing struct {
	Mode string `json:"mode,omitempty"`
	// Asked tells one wish for RebalanceOnce from the next, and Shards are those that have yet to do it.
	Asked  string   `json:"asked,omitempty"`
	Shards []uint64 `json:"shards,omitempty"`
}

// Rebalancing reads the record from this host's copy.
func (r *Records) Rebalancing(ctx context.Context) (Rebalancing, error) {
	var is Rebalancing
	_, err := r.read(ctx, rebalanceKey, consensus.Local, &is)
	return is, err
}

// Rebalance sets the mode, "" for none, of a cluster with these data shards.
func (r *Records) Rebalance(ctx context.Context, mode string, shards []uint64) error {
	want := Rebalancing{Mode: mode}
	if mode == RebalanceOnce {
		want.Asked, want.Shards = rand.Text(), shards
	}
	return change(ctx, r, rebalanceKey, func(is *Rebalancing) { *is = want })
}

// Rebalanced notes that a shard has done what was asked once. With the last one the mode is none again.
func (r *Records) Rebalanced(ctx context.Context, asked string, shard uint64) error {
	return change(ctx, r, rebalanceKey, func(is *Rebalancing) {
		if is.Asked != asked {
			return
		}
		if is.Shards = slices.DeleteFunc(is.Shards, func(s uint64) bool { return s == shard }); len(is.Shards) == 0 {
			*is = Rebalancing{}
		}
	})
}

// FollowRebalancing calls changed at the beginning and whenever the record may be another, until ctx ends.
func (r *Records) FollowRebalancing(ctx context.Context, changed func()) {
	r.follow(ctx, rebalanceKey, changed)
}
