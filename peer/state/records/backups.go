package records

import (
	"context"

	"shoal/consensus"
	"shoal/peer/wire/backupplan"
	"shoal/peer/wire/setting"
	"shoal/peer/wire/storekey"
)

// BackupBook has the records of the cluster's own backups.
type BackupBook struct{ records *Records }

// BackupBook returns the cluster's BackupBook.
func (r *Records) BackupBook() BackupBook { return BackupBook{r} }

// Backups reads the settings and the state of the scheduled backups from the local replica.
func (b BackupBook) Backups(ctx context.Context) (backupplan.Settings, backupplan.State, error) {
	var settings backupplan.Settings
	var state backupplan.State
	if _, err := b.records.read(ctx, setting.Backups.Key, consensus.Local, &settings); err != nil {
		return settings, state, err
	}
	_, err := b.records.read(ctx, storekey.BackupState, consensus.Local, &state)
	return settings, state, err
}

// Change updates the backup settings.
func (b BackupBook) Change(ctx context.Context, alter func(*backupplan.Settings)) error {
	return setting.Backups.Change(ctx, b.records, alter)
}

// NoteBackup updates the state of the scheduled backups.
func (b BackupBook) NoteBackup(ctx context.Context, alter func(*backupplan.State)) error {
	return change(ctx, b.records, storekey.BackupState, alter)
}

// FollowBackups calls changed at the start and whenever a backup may have been made, until ctx is canceled.
func (r *Records) FollowBackups(ctx context.Context, changed func()) {
	r.follow(ctx, storekey.BackupState, changed)
}
