package records

import (
	"context"

	"shoal/consensus"
	"shoal/peer/backup/backupplan"
	"shoal/peer/state/setting"
)

// BackupBook has the records of the cluster's own backups.
type BackupBook struct{ records *Records }

// BackupBook is that of the cluster.
func (r *Records) BackupBook() BackupBook { return BackupBook{r} }

// Backups reads what backups the cluster makes by itself, and what became of them, from this host's copy.
func (b BackupBook) Backups(ctx context.Context) (backupplan.Settings, backupplan.State, error) {
	var settings backupplan.Settings
	var state backupplan.State
	if _, err := b.records.read(ctx, setting.Backups.Key, consensus.Local, &settings); err != nil {
		return settings, state, err
	}
	_, err := b.records.read(ctx, backupStateKey, consensus.Local, &state)
	return settings, state, err
}

// Change alters which backups are made. They have a record of their own, since peers of the first release would drop what they do not
// know from the other settings.
func (b BackupBook) Change(ctx context.Context, alter func(*backupplan.Settings)) error {
	return setting.Backups.Change(ctx, b.records, alter)
}

// NoteBackup alters what is known about the cluster's backups.
func (b BackupBook) NoteBackup(ctx context.Context, alter func(*backupplan.State)) error {
	return change(ctx, b.records, backupStateKey, alter)
}

// FollowBackups calls changed at the beginning and whenever a backup may have been made, until ctx ends.
func (r *Records) FollowBackups(ctx context.Context, changed func()) {
	r.follow(ctx, backupStateKey, changed)
}
