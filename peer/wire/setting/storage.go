package setting

import (
	"context"
	"encoding/json"
	"fmt"
	"time"
)

// Store holds JSON records in the meta shard. *records.Records implements it.
type Store interface {
	// ReadRecord decodes a record from this peer's replica. It leaves value unchanged if the record does not exist.
	ReadRecord(ctx context.Context, key string, value any) error
	// TryChangeRecord decodes the newest version of a record, calls alter, and writes the record back. It returns false after a conflict.
	TryChangeRecord(ctx context.Context, key string, record any, alter func()) (bool, error)
	// Now reads the cluster clock.
	Now() time.Time
	// FollowRecord calls changed at the start and whenever a record with the prefix may have changed, until ctx is canceled.
	FollowRecord(ctx context.Context, prefix string, changed func())
}

// Record is a record of type R that several settings share.
type Record[R any] struct {
	Key string
	// defaults fills in the fields that are not set. It may be nil.
	defaults func(*R)
	// beforeChange prepares the stored record for each change. It may be nil.
	beforeChange func(record *R, now time.Time)
}

func (r Record[R]) withDefaults(record R) R {
	if r.defaults != nil {
		r.defaults(&record)
	}
	return record
}

// Get reads the record from this peer's replica. With an error it returns the defaults.
func (r Record[R]) Get(ctx context.Context, store Store) (R, error) {
	var record, empty R
	if err := store.ReadRecord(ctx, r.Key, &record); err != nil {
		return r.withDefaults(empty), err
	}
	return r.withDefaults(record), nil
}

// Change updates the record atomically. alter may run more than once.
func (r Record[R]) Change(ctx context.Context, store Store, alter func(*R)) error {
	for {
		var record R
		written, err := store.TryChangeRecord(ctx, r.Key, &record, func() {
			if r.beforeChange != nil {
				r.beforeChange(&record, store.Now())
			}
			alter(&record)
		})
		if err != nil || written {
			return err
		}
	}
}

// Follow calls changed at the start and whenever the record, or one below its key, may have changed, until ctx is canceled.
func (r Record[R]) Follow(ctx context.Context, store Store, changed func()) {
	store.FollowRecord(ctx, r.Key, changed)
}

// location is where a setting of type T is stored.
type location[T any] struct {
	key     string
	initial T
	get     func(context.Context, Store) (T, error)
	set     func(context.Context, Store, T) error
}

// ownRecord stores a setting as {name: value} under a key of its own. Use it for every new setting.
func ownRecord[T any](key, name string, initial T) location[T] {
	return location[T]{
		key:     key,
		initial: initial,
		get: func(ctx context.Context, store Store) (T, error) {
			var fields map[string]json.RawMessage
			if err := store.ReadRecord(ctx, key, &fields); err != nil || fields[name] == nil {
				return initial, err
			}
			var value T
			if err := json.Unmarshal(fields[name], &value); err != nil {
				return initial, fmt.Errorf("record %s: %w", key, err)
			}
			return value, nil
		},
		set: func(ctx context.Context, store Store, value T) error {
			encoded, err := json.Marshal(value)
			if err != nil {
				return err
			}
			return Record[map[string]json.RawMessage]{Key: key}.Change(ctx, store, func(fields *map[string]json.RawMessage) {
				if *fields == nil {
					*fields = map[string]json.RawMessage{}
				}
				(*fields)[name] = encoded
			})
		},
	}
}

// field stores a setting in a field of a shared record.
func field[R, T any](record Record[R], of func(*R) *T) location[T] {
	var empty R
	return location[T]{
		key:     record.Key,
		initial: *of(new(record.withDefaults(empty))),
		get: func(ctx context.Context, store Store) (T, error) {
			r, err := record.Get(ctx, store)
			return *of(&r), err
		},
		set: func(ctx context.Context, store Store, value T) error {
			return record.Change(ctx, store, func(r *R) { *of(r) = value })
		},
	}
}

// negated stores on as false.
func negated(off location[bool]) location[bool] {
	return location[bool]{
		key:     off.key,
		initial: !off.initial,
		get: func(ctx context.Context, store Store) (bool, error) {
			isOff, err := off.get(ctx, store)
			return !isOff, err
		},
		set: func(ctx context.Context, store Store, on bool) error { return off.set(ctx, store, !on) },
	}
}
