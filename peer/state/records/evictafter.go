package records

import (
	"context"
	"time"

	"shoal/consensus"
	"shoal/internal/rules/deadlines"
)

// evictAfterKey is a record of its own, because older peers drop unknown fields when they change [Settings].
const evictAfterKey = "/shoal/evict-after"

type evictAfter struct {
	After time.Duration `json:"after"`
}

// EvictAfter reads the setting evict-after from this host's replica: the shortest default toleration of an unreachable or unready node.
func (r *Records) EvictAfter(ctx context.Context) (time.Duration, error) {
	var record evictAfter
	_, err := r.read(ctx, evictAfterKey, consensus.Local, &record)
	return max(record.After, deadlines.Toleration), err
}

// SetEvictAfter changes the setting.
func (r *Records) SetEvictAfter(ctx context.Context, after time.Duration) error {
	return change(ctx, r, evictAfterKey, func(record *evictAfter) { record.After = after })
}

// FollowEvictAfter calls changed at the start and whenever the setting may have changed, until ctx ends.
func (r *Records) FollowEvictAfter(ctx context.Context, changed func()) {
	r.follow(ctx, evictAfterKey, changed)
}
