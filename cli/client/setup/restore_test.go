package setup

import (
	"strings"
	"testing"
	"time"

	"shoal/cli/client/backupview"
	"shoal/peer/wire/backupplan"
)

func TestRestoreContinuesOnlyItsOwnBackup(t *testing.T) {
	const first, second = "shoal-c-20300101T030000Z.backup", "shoal-c-20300102T030000Z.backup"
	for name, test := range map[string]struct {
		flags             restoreOptions
		planned, restored string
		at, refusal       string
	}{
		"the same backup":           {flags: restoreOptions{at: "2d"}, planned: first, restored: first},
		"a newer backup exists":     {planned: second, restored: first, at: "2030-01-01T03:00:00Z"},
		"another time":              {flags: restoreOptions{at: "2d"}, planned: first, restored: second, refusal: "To start over from " + first},
		"another file":              {flags: restoreOptions{location: "/b/" + first}, planned: first, restored: second, refusal: "peer uninstall"},
		"backups were resumed":      {planned: second},
		"a time for a live cluster": {flags: restoreOptions{at: "2d"}, planned: first, refusal: "peer backup restore-volume --all --at"},
	} {
		at, err := test.flags.continueAt(backupplan.RestorePlan{Backup: test.planned, RestoredFrom: test.restored})
		if at != test.at || (err == nil) != (test.refusal == "") || err != nil && !strings.Contains(err.Error(), test.refusal) {
			t.Errorf("%s: %q, %v", name, at, err)
		}
	}
}

func TestRestoreComparesTheDataWithTheUsersTime(t *testing.T) {
	captured := time.Date(2030, 1, 1, 3, 0, 20, 0, time.UTC)
	plan := backupplan.RestorePlan{Items: []backupplan.Item{{Time: captured}}}
	for at, hidden := range map[string]bool{"": true, "1h": true, "2030-01-01T03:00:20Z": true, "2030-01-01T03:00:00Z": false} {
		flags := restoreOptions{at: at}
		now := captured.Add(2 * time.Hour)
		if got := flags.misquotesAt(backupview.LaterData+backupplan.Stamp(captured), plan, now); got != hidden {
			t.Errorf("with --at %q, the note is hidden: %t", at, got)
		}
		if flags.misquotesAt("restoring shard 0", plan, now) {
			t.Errorf("with --at %q, another line is hidden", at)
		}
	}
}
