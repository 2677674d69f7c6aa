package client

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"shoal/peer/wire/adminapi"
	"shoal/peer/wire/backupplan"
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

func TestListOfBackupsShowsAFailingRetention(t *testing.T) {
	status := &adminapi.BackupStatus{State: backupplan.State{Untidy: "access denied"}}
	if head := backupHead(status); !strings.Contains(head, "old backups could not be removed: access denied") {
		t.Error(head)
	}
}

func TestBackupCreateNamesWhatTheRetentionRemoves(t *testing.T) {
	listing := func(names ...string) *adminapi.BackupStatus {
		status := &adminapi.BackupStatus{Settings: backupplan.Settings{Keep: "1"}}
		for _, name := range names {
			file := backupplan.File{Name: name, Time: time.Unix(int64(name[0]), 0), State: backupplan.Complete}
			if name == "c-new" {
				file.State = ""
			}
			status.Files = append(status.Files, file)
		}
		return status
	}
	for want, after := range map[string]*adminapi.BackupStatus{
		`^backup-retention \(1\) has removed .*\n  a-old, .*\n  b-last, .*\n$`:                listing("c-new"),
		`^.* has removed .*\n  a-old, .*\n.* once the new one is complete.*\n  b-last, .*\n$`: listing("b-last", "c-new"),
		`^$`: nil,
	} {
		var out strings.Builder
		printRetention(&out, listing("a-old", "b-last"), after, "c-new")
		if !regexp.MustCompile(want).MatchString(out.String()) {
			t.Errorf("want %s, got:\n%s", want, &out)
		}
	}
}

// fakeBackups stands in for a peer's backups. The passphrase "fail" breaks a stream off.
type fakeBackups struct{ files []backupplan.File }

func (b *fakeBackups) List(context.Context) (*adminapi.BackupStatus, error) {
	return &adminapi.BackupStatus{Files: b.files}, nil
}

func (b *fakeBackups) Make(_ context.Context, progress func(string)) error {
	b.files = append(b.files, backupplan.File{Name: "first.backup"})
	progress("created")
	return nil
}

func (*fakeBackups) Write(_ context.Context, passphrase string, to io.Writer) error {
	if _, err := io.WriteString(to, "the cluster"); err != nil || passphrase != "fail" {
		return err
	}
	return errors.New("a shard has no quorum")
}

func TestBackupCommandsUseTheAPI(t *testing.T) {
	useCluster(t, adminapi.Remote(adminapi.Calls{Backups: &fakeBackups{}}, func(r *http.Request) bool {
		return r.Header.Get("Authorization") == "Bearer admin"
	}))
	t.Chdir(t.TempDir())
	if err := os.WriteFile("fail.txt", []byte("fail\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, test := range []struct{ line, out, err string }{
		{"backup key backup.key", "age1", ""},
		{"backup create --context anna", "", "system:masters"},
		{"backup create denied.backup --allow unencrypted --context anna", "", "system:masters"},
		{"backup --context anna", "", "system:masters"},
		{"backup create", "created", ""},
		{"backup list", "first.backup", ""},
		{"backup list -o json", "first.backup", ""},
		{"backup create open.backup", "", "--allow unencrypted"},
		{"backup create -", "", "--passphrase-file"},
		{"backup create whole.backup --allow unencrypted", "whole.backup: ", ""},
		{"backup restore-volume ./data", "", "find the claim of the path ./data"},
		{"backup create half.backup --passphrase-file fail.txt", "", "no backup was made: a shard has no quorum"},
	} {
		out, err := runClient(t, strings.Fields(test.line)...)
		if !strings.Contains(out, test.out) || (err == nil) != (test.err == "") || !strings.Contains(fmt.Sprint(err), test.err) {
			t.Errorf("peer %s: %v\n%s", test.line, err, out)
		}
	}
	if files, _ := filepath.Glob("*"); strings.Join(files, " ") != "backup.key fail.txt whole.backup" {
		t.Errorf("the commands left %v", files)
	}
	if content, err := os.ReadFile("whole.backup"); string(content) != "the cluster" {
		t.Errorf("the backup is %q: %v", content, err)
	}
}
