package migrations

import (
	"context"
	"encoding/json"
	"fmt"

	"shoal/consensus/store"
	"shoal/internal/jsonfields"
	"shoal/peer/pki"
	"shoal/peer/wire/backupplan"
	"shoal/peer/wire/setting"
	"shoal/peer/wire/storekey"
)

// The steps for records in the meta shard. An unreadable record fails none of them: a retry would not repair it, and its reader reports it.

// deleteLeavingMarks deletes the marks of 0.4 and earlier, which never expire and so outlive an interrupted `peer leave`. No such command
// still runs, because those releases are refused as members.
func (d Datastore) deleteLeavingMarks(ctx context.Context) error {
	return d.rewrite(ctx, storekey.Leaving, func(mark store.KV) []store.Op {
		if mark.Expires != 0 {
			return nil
		}
		return []store.Op{{Key: mark.Key, Delete: true}}
	})
}

// expireFormerGuests gives today's lifetimes to the records of the guests that 0.3 and 0.4 have removed.
func (d Datastore) expireFormerGuests(ctx context.Context) error {
	now := d.Now()
	return d.rewrite(ctx, storekey.FormerGuests, func(former store.KV) []store.Op {
		if former.Expires != 0 {
			return nil
		}
		ops := []store.Op{{Key: former.Key, Value: former.Value, Expires: now.Add(storekey.Of(former.Key).Lifetime).UnixMilli()}}
		var guest pki.PeerRecord
		if json.Unmarshal(former.Value, &guest) != nil {
			return ops
		}
		until := now.Add(storekey.GuestRemovalLifetime).UnixMilli()
		return append(ops, store.Op{Key: storekey.Revoked + guest.PeerID, Value: []byte(guest.Name), Expires: until})
	})
}

// recordBackupKeys completes a last backup of 0.4 or earlier, which does not say for which keys it is encrypted. It takes the current keys,
// because those releases made no backup for a change of keys either, and every later one records the previous keys before it changes them.
func (d Datastore) recordBackupKeys(ctx context.Context) error {
	storedSettings, err := d.get(ctx, storekey.BackupSettings)
	if err != nil {
		return err
	}
	storedState, err := d.get(ctx, storekey.BackupState)
	if err != nil {
		return err
	}
	var settings backupplan.Settings
	var state backupplan.State
	unknown, unreadable := jsonfields.Unmarshal(storedState.Value, &state)
	isReadable := unreadable == nil && json.Unmarshal(storedSettings.Value, &settings) == nil
	if !isReadable || state.Last.Name == "" || state.Last.For != "" || settings.For == "" {
		return nil
	}
	state.Last.For = settings.For
	value, err := unknown.Marshal(state)
	if err != nil {
		return err
	}
	return d.commit(ctx, []store.KV{storedSettings, storedState}, store.Op{Key: storekey.BackupState, Value: value})
}

// deleteGoodChains deletes the field "good", in which 0.4 named the last consistent backup of a local volume. As an unknown field it would
// survive every write, and name files that the retention has deleted.
func (d Datastore) deleteGoodChains(ctx context.Context) error {
	return d.rewrite(ctx, storekey.BackupVolumes, func(volume store.KV) []store.Op {
		var fields map[string]json.RawMessage
		if json.Unmarshal(volume.Value, &fields) != nil || fields["good"] == nil {
			return nil
		}
		delete(fields, "good")
		value, _ := json.Marshal(fields) // cannot fail: the values were just decoded
		return []store.Op{{Key: volume.Key, Value: value}}
	})
}

// storeKeepDeleted stores the default, because 0.7 reads a missing record as off. Its nodes would delete the volumes that this release keeps.
func (d Datastore) storeKeepDeleted(ctx context.Context) error {
	stored, err := d.get(ctx, storekey.KeepDeleted)
	if err != nil || stored.Mod != 0 {
		return err
	}
	return d.commit(ctx, []store.KV{stored}, store.Op{Key: stored.Key, Value: fmt.Appendf(nil, `{"for":%d}`, setting.DefaultKeepDeleted)})
}
