package records

import (
	"context"
	"encoding/json"
	"fmt"

	"shoal/consensus"
	"shoal/peer/backup/backupplan"
)

// Runs reads the state of the backups' volumes and images, from this host's replica.
func (b BackupBook) Runs(ctx context.Context) (runs backupplan.Runs, err error) {
	_, err = b.records.read(ctx, backupRunsKey, consensus.Local, &runs)
	return runs, err
}

// NoteRuns alters that state.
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

// Follow calls changed at the beginning and whenever a cluster backup may have been made, until ctx ends.
func (b BackupBook) Follow(ctx context.Context, changed func()) {
	b.records.FollowBackups(ctx, changed)
}

// SuspendBackups is what a key of a backup's meta shard holds in a restored cluster: backups are off, as peers of every version understand it.
// The cluster may be a drill, whose original still writes to the location. from is the name of the backup.
func SuspendBackups(key string, value []byte, from string) []byte {
	var settings backupplan.Settings
	switch {
	case key == backupRunsKey:
		return []byte("{}")
	case key != backupSettingsKey || json.Unmarshal(value, &settings) != nil || settings.To == "":
		return value
	}
	settings.Suspended = settings.To
	settings.To = ""
	settings.RestoredFrom = from
	value, _ = json.Marshal(settings) // it was JSON
	return value
}
