package cli

import (
	"strings"
	"testing"
	"time"

	"shoal/peer/backup/backupplan"
	"shoal/peer/ops/adminapi"
)

func TestTheListOfBackupsSaysWhyOneIsMissing(t *testing.T) {
	failed := time.Date(2026, 3, 1, 3, 0, 0, 0, time.UTC)
	status := &adminapi.BackupStatus{
		Settings: backupplan.Settings{To: "/b", Changed: failed.Add(-time.Hour)},
		State:    backupplan.State{Failed: "/b is full", FailedAt: failed, FailedOn: "peer-2"},
	}
	if head := backupHead(status); !strings.Contains(head, "\nthe last backup failed on peer-2: /b is full") {
		t.Errorf("after a failure: %s", head)
	}
	status.Changed = failed.Add(time.Hour)
	if head := backupHead(status); strings.Contains(head, "failed") {
		t.Errorf("after new settings: %s", head)
	}
}
