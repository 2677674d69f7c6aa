package records

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"time"

	"shoal/consensus"
	"shoal/consensus/store"
	"shoal/peer/state/setting"
)

// read decodes a record into value, if there is one, and returns its revision.
func (r *Records) read(ctx context.Context, key string, level consensus.ReadLevel, value any) (store.Revision, error) {
	kv, found, err := r.get(ctx, key, level)
	if err != nil || !found {
		return 0, err
	}
	if err := json.Unmarshal(kv.Value, value); err != nil {
		return 0, fmt.Errorf("record %s: %w", key, err)
	}
	return kv.Mod, nil
}

// change updates a record atomically, or creates it.
func change[T any](ctx context.Context, r *Records, key string, alter func(*T)) error {
	return setting.Record[T]{Key: key}.Change(ctx, r, alter)
}

// ReadRecord implements setting.Store.
func (r *Records) ReadRecord(ctx context.Context, key string, value any) error {
	_, err := r.read(ctx, key, consensus.Local, value)
	return err
}

// TryChangeRecord implements setting.Store.
func (r *Records) TryChangeRecord(ctx context.Context, key string, record any, alter func()) (bool, error) {
	at, err := r.read(ctx, key, consensus.Linearizable, record)
	if err != nil {
		return false, err
	}
	alter()
	value, err := json.Marshal(record)
	if err != nil {
		return false, err
	}
	result, err := r.host.Propose(ctx, consensus.MetaShard, store.Transaction{
		Conditions: []store.Condition{{Key: key, Revision: at}},
		Ops:        []store.Op{{Key: key, Value: value}},
	})
	return result.OK, err
}

// FollowRecord implements setting.Store.
func (r *Records) FollowRecord(ctx context.Context, prefix string, changed func()) {
	r.follow(ctx, prefix, changed)
}

// Now implements setting.Store.
func (r *Records) Now() time.Time { return r.now() }

// KeepDeleted reads the setting keep-deleted, for the packages that take it as a function. 0 is off.
func (r *Records) KeepDeleted(ctx context.Context) (time.Duration, error) {
	return setting.KeepDeleted.Get(ctx, r)
}

// ReloadEnabled implements reloader.Settings.
func (r *Records) ReloadEnabled(ctx context.Context) (bool, error) { return setting.Reload.Get(ctx, r) }

// FollowReload implements reloader.Settings.
func (r *Records) FollowReload(ctx context.Context, changed func()) {
	setting.Reload.Follow(ctx, r, changed)
}

// ReloadKey returns the cluster's secret for digests, which never changes.
func (r *Records) ReloadKey(ctx context.Context) ([]byte, error) {
	config, err := setting.Reloader.Get(ctx, r)
	if err != nil || config.Key != "" {
		return []byte(config.Key), err
	}
	err = setting.Reloader.Change(ctx, r, func(stored *setting.ReloaderConfig) {
		if stored.Key == "" {
			stored.Key = rand.Text()
		}
		config = *stored
	})
	return []byte(config.Key), err
}
