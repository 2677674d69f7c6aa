package records

import (
	"context"
	"time"

	"shoal/consensus"
)

// keepDeletedKey is a record of its own, because older peers drop unknown fields when they change [Settings].
const keepDeletedKey = "/shoal/keep-deleted"

type keepDeleted struct {
	For time.Duration `json:"for"`
}

// KeepDeleted returns how long released volumes and replaced Secrets are kept for `peer undo`; 0 is off. It reads this host's replica.
func (r *Records) KeepDeleted(ctx context.Context) (time.Duration, error) {
	var record keepDeleted
	_, err := r.read(ctx, keepDeletedKey, consensus.Local, &record)
	return record.For, err
}

// SetKeepDeleted changes that duration.
func (r *Records) SetKeepDeleted(ctx context.Context, keep time.Duration) error {
	return change(ctx, r, keepDeletedKey, func(record *keepDeleted) { record.For = keep })
}
