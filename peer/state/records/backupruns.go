package records

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"

	"shoal/consensus"
	"shoal/consensus/store"
	"shoal/peer/backup/backupplan"
	"shoal/peer/state/setting"
)

// Runs reads the state of the backups' volumes and images, from the local replica.
func (b BackupBook) Runs(ctx context.Context) (runs backupplan.Runs, err error) {
	_, err = b.records.read(ctx, backupRunsKey, consensus.Local, &runs)
	return runs, err
}

// NoteRuns updates the state that Runs reads.
func (b BackupBook) NoteRuns(ctx context.Context, alter func(*backupplan.Runs)) error {
	return change(ctx, b.records, backupRunsKey, alter)
}

// LocalVolumes reads the backup states of local volumes, by the names of their PersistentVolumes.
func (b BackupBook) LocalVolumes(ctx context.Context) (map[string]backupplan.LocalVolume, error) {
	values, err := b.records.list(ctx, backupVolumeKeys, consensus.Linearizable)
	all := map[string]backupplan.LocalVolume{}
	for name, value := range values {
		var volume backupplan.LocalVolume
		if err := json.Unmarshal(value, &volume); err != nil {
			return nil, fmt.Errorf("record %s: %w", backupVolumeKeys+name, err)
		}
		all[name] = volume
	}
	return all, err
}

// SetLocalVolume writes the backup state of a local volume. nil deletes it.
func (b BackupBook) SetLocalVolume(ctx context.Context, name string, state *backupplan.LocalVolume) error {
	if state == nil {
		return b.records.remove(ctx, backupVolumeKeys+name)
	}
	return change(ctx, b.records, backupVolumeKeys+name, func(v *backupplan.LocalVolume) { *v = *state })
}

// Blobs reads the files of the registry's blobs that the last backup has, by name.
func (b BackupBook) Blobs(ctx context.Context) (map[string]backupplan.Stored, error) {
	values, err := b.records.list(ctx, backupBlobKeys, consensus.Local)
	all := map[string]backupplan.Stored{}
	for key, value := range values {
		var files []backupplan.Stored
		if err := json.Unmarshal(value, &files); err != nil {
			return nil, fmt.Errorf("record %s: %w", backupBlobKeys+key, err)
		}
		for _, file := range files {
			all[file.Name] = file
		}
	}
	return all, err
}

// SetBlobs replaces those files. They are spread over up to 256 records by the end of their digest, and only changed records are written.
func (b BackupBook) SetBlobs(ctx context.Context, all map[string]backupplan.Stored) error {
	stored, err := b.records.list(ctx, backupBlobKeys, consensus.Linearizable)
	if err != nil {
		return err
	}
	wanted := map[string][]backupplan.Stored{}
	for _, name := range slices.Sorted(maps.Keys(all)) {
		key := name[max(len(name)-2, 0):]
		wanted[key] = append(wanted[key], all[name])
	}
	for key, files := range wanted {
		if value, _ := json.Marshal(files); err == nil && !bytes.Equal(value, stored[key]) { // cannot fail: only strings and numbers
			err = b.records.write(ctx, store.Op{Key: backupBlobKeys + key, Value: value})
		}
	}
	for key := range stored {
		if err == nil && wanted[key] == nil {
			err = b.records.remove(ctx, backupBlobKeys+key)
		}
	}
	return err
}

// Follow calls changed at the start and whenever a cluster backup may have been made, until ctx is canceled.
func (b BackupBook) Follow(ctx context.Context, changed func()) {
	b.records.FollowBackups(ctx, changed)
}

// SuspendBackups converts a record of a backup's meta shard for a restored cluster: it turns backups off, in a way that every version understands.
// The restore may be a drill, while the original cluster still writes to the location. from is the name of the backup.
func SuspendBackups(key string, value []byte, from string) []byte {
	var settings backupplan.Settings
	var state backupplan.State
	switch {
	case key == backupStateKey && json.Unmarshal(value, &state) == nil:
		// The last backup is the one before from. It must not be completed again, with the data of the restored cluster.
		state.Last.To = ""
		value, _ = json.Marshal(state) // cannot fail
		return value
	case key == backupRunsKey:
		return []byte("{}")
	case key != setting.Backups.Key || json.Unmarshal(value, &settings) != nil || settings.To == "":
		return value
	}
	settings.Suspended = settings.To
	settings.To = ""
	settings.RestoredFrom = from
	value, _ = json.Marshal(settings) // cannot fail
	return value
}
