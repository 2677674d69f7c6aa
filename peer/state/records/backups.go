package records

import (
	"context"
	"encoding/json"
	"fmt"

	"shoal/consensus"
	"shoal/consensus/store"
	"shoal/peer/backup/backupplan"
)

// BackupBook has the records of the cluster's own backups.
type BackupBook struct{ records *Records }

// BackupBook is that of the cluster.
func (r *Records) BackupBook() BackupBook { return BackupBook{r} }

// Backups reads what backups the cluster makes by itself, and what became of them, from this host's copy.
func (b BackupBook) Backups(ctx context.Context) (backupplan.Settings, backupplan.State, error) {
	var settings backupplan.Settings
	var state backupplan.State
	if _, err := b.records.read(ctx, backupSettingsKey, consensus.Local, &settings); err != nil {
		return settings, state, err
	}
	_, err := b.records.read(ctx, backupStateKey, consensus.Local, &state)
	return settings, state, err
}

// Change alters which backups are made. They have a record of their own, since peers of the first release would drop what they do not
// know from the other settings.
func (b BackupBook) Change(ctx context.Context, alter func(*backupplan.Settings)) error {
	return change(ctx, b.records, backupSettingsKey, func(s *backupplan.Settings) {
		alter(s)
		s.Changed = b.records.now()
	})
}

// NoteBackup alters what is known about the cluster's backups.
func (b BackupBook) NoteBackup(ctx context.Context, alter func(*backupplan.State)) error {
	return change(ctx, b.records, backupStateKey, alter)
}

// FollowBackups calls changed at the beginning and whenever a backup may have been made, until ctx ends.
func (r *Records) FollowBackups(ctx context.Context, changed func()) {
	r.follow(ctx, backupStateKey, changed)
}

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

// change alters a record as it is now, or makes it.
func change[T any](ctx context.Context, r *Records, key string, alter func(*T)) error {
	for {
		var record T
		at, err := r.read(ctx, key, consensus.Linearizable, &record)
		if err != nil {
			return err
		}
		alter(&record)
		value, err := json.Marshal(record)
		if err != nil {
			return err
		}
		result, err := r.host.Propose(ctx, consensus.MetaShard, store.Transaction{
			Conditions: []store.Condition{{Key: key, Revision: at}},
			Ops:        []store.Op{{Key: key, Value: value}},
		})
		if err != nil || result.OK {
			return err
		}
	}
}
