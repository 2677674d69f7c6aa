package records

import (
	"context"
	"crypto/rand"

	"shoal/consensus"
)

// reloadKey is apart from the Settings, which older peers write back without the fields that they do not know.
const reloadKey = "/shoal/reload"

type reloading struct {
	Off bool `json:"off,omitempty"`
	// Key is the secret for the digests of ConfigMaps and Secrets. It is created when the first workload needs it.
	Key string `json:"key,omitempty"`
}

// ReloadEnabled reads from this peer's replica whether pods roll when their ConfigMaps or Secrets change.
func (r *Records) ReloadEnabled(ctx context.Context) (bool, error) {
	var is reloading
	_, err := r.read(ctx, reloadKey, consensus.Local, &is)
	return !is.Off, err
}

// EnableReload changes the setting.
func (r *Records) EnableReload(ctx context.Context, on bool) error {
	return change(ctx, r, reloadKey, func(is *reloading) { is.Off = !on })
}

// FollowReload calls changed at the start and whenever the setting may have changed, until ctx ends.
func (r *Records) FollowReload(ctx context.Context, changed func()) {
	r.follow(ctx, reloadKey, changed)
}

// ReloadKey returns the cluster's secret for digests, which never changes.
func (r *Records) ReloadKey(ctx context.Context) ([]byte, error) {
	var is reloading
	if _, err := r.read(ctx, reloadKey, consensus.Local, &is); err != nil || is.Key != "" {
		return []byte(is.Key), err
	}
	err := change(ctx, r, reloadKey, func(stored *reloading) {
		if stored.Key == "" {
			stored.Key = rand.Text()
		}
		is = *stored
	})
	return []byte(is.Key), err
}
