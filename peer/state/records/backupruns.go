package records

import (
	"bytes"
	"context"
	"maps"
	"slices"

	"shoal/consensus"
	"shoal/consensus/store"
	"shoal/internal/rules/localvolume"
	"shoal/peer/wire/backupplan"
	"shoal/peer/wire/storekey"
)

// Runs reads the state of the backups' volumes and images, from the local replica.
func (b BackupBook) Runs(ctx context.Context) (runs backupplan.Runs, err error) {
	_, err = b.records.read(ctx, storekey.BackupRuns, consensus.Local, &runs)
	return runs, err
}

// OfLocalVolumes says which local volumes the last backup can restore. If the records cannot be read, the result knows nothing.
func (b BackupBook) OfLocalVolumes(ctx context.Context) localvolume.Backups {
	settings, _, settingsErr := b.Backups(ctx)
	runs, runsErr := b.Runs(ctx)
	if settingsErr != nil || runsErr != nil {
		return localvolume.Backups{}
	}
	return runs.OfLocalVolumes(settings)
}

// NoteRuns updates the state that Runs reads.
func (b BackupBook) NoteRuns(ctx context.Context, alter func(*backupplan.Runs)) error {
	return change(ctx, b.records, storekey.BackupRuns, alter)
}

// LocalVolumes reads the backup states of local volumes, by the names of their PersistentVolumes.
func (b BackupBook) LocalVolumes(ctx context.Context) (map[string]backupplan.LocalVolume, error) {
	return readAll[backupplan.LocalVolume](ctx, b.records, storekey.BackupVolumes, consensus.Linearizable)
}

// SetLocalVolume writes the backup state of a local volume. nil deletes it.
func (b BackupBook) SetLocalVolume(ctx context.Context, name string, state *backupplan.LocalVolume) error {
	if state == nil {
		return b.records.remove(ctx, storekey.BackupVolumes+name)
	}
	return change(ctx, b.records, storekey.BackupVolumes+name, func(v *backupplan.LocalVolume) { *v = *state })
}

// Blobs reads the files of the registry's blobs that the last backup has, by name.
func (b BackupBook) Blobs(ctx context.Context) (map[string]backupplan.Stored, error) {
	groups, err := readAll[[]backupplan.Stored](ctx, b.records, storekey.BackupBlobs, consensus.Local)
	all := map[string]backupplan.Stored{}
	for _, files := range groups {
		for _, file := range files {
			all[file.Name] = file
		}
	}
	return all, err
}

// SetBlobs replaces those files. They are spread over up to 256 records by the end of their digest, and only changed records are written.
func (b BackupBook) SetBlobs(ctx context.Context, all map[string]backupplan.Stored) error {
	stored, err := b.records.list(ctx, storekey.BackupBlobs, consensus.Linearizable)
	if err != nil {
		return err
	}
	wanted := map[string][]backupplan.Stored{}
	for _, name := range slices.Sorted(maps.Keys(all)) {
		key := name[max(len(name)-2, 0):]
		wanted[key] = append(wanted[key], all[name])
	}
	for key, files := range wanted {
		unknown, _ := decode(key, stored[key], new([]backupplan.Stored)) // a missing or unreadable record has none
		value, _ := unknown.Marshal(files)                               // cannot fail: only strings and numbers
		if err == nil && !bytes.Equal(value, stored[key]) {
			err = b.records.write(ctx, store.Op{Key: storekey.BackupBlobs + key, Value: value})
		}
	}
	for key := range stored {
		if err == nil && wanted[key] == nil {
			err = b.records.remove(ctx, storekey.BackupBlobs+key)
		}
	}
	return err
}

// Follow calls changed at the start and whenever a cluster backup may have been made, until ctx is canceled.
func (b BackupBook) Follow(ctx context.Context, changed func()) {
	b.records.FollowBackups(ctx, changed)
}
