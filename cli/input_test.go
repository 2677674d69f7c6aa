package cli

import (
	"context"
	"io"
	"os"
	"strings"
	"testing"
	"time"

	"shoal/peer/wire/adminapi"
)

// backupCalls records which call of the admin socket a command makes.
type backupCalls struct{ called chan string }

func (b backupCalls) Write(context.Context, string, io.Writer) error {
	b.called <- "write"
	return io.ErrUnexpectedEOF
}

func (b backupCalls) List(context.Context) (*adminapi.BackupStatus, error) {
	b.called <- "list"
	return &adminapi.BackupStatus{}, nil
}

func (b backupCalls) Make(context.Context, func(string)) error {
	b.called <- "make"
	return nil
}

func TestBackupCommandForms(t *testing.T) {
	dir, work := t.TempDir(), t.TempDir()
	t.Setenv("SHOAL_DATA_DIR", dir)
	t.Chdir(work)
	calls := backupCalls{make(chan string, 10)}
	startSocket(t, dir, adminapi.Calls{Backups: calls})
	const create = "list,make,list" // it names the backups that the retention has removed
	const plain = " --allow unencrypted"
	for line, want := range map[string]string{
		"backup": "list", "backup list": "list", "backup list -o json": "list",
		"backup create":                  create,
		"backup create a.backup" + plain: "write", "backup a.backup" + plain: "write", "backup --force nightly" + plain: "write",
		"backup ./list" + plain: "write", "backup -" + plain: "write", "backup create a.backup": "--allow unencrypted",
		"backup ls": "looks like a command", "backup restore": "looks like a command", "backup create now": "looks like a command",
		"backup key list": "looks like a command", "backup key create": "looks like a command", "backup --force list": "flag --force",
		"backup lsit": "did you mean `peer backup list`", "backup create --force": "need a file", "backup --force": "need a file",
	} {
		_, err := invoke(t, Parts{}, strings.Fields(line)...)
		select {
		case got := <-calls.called:
			for len(calls.called) > 0 {
				got += "," + <-calls.called
			}
			if got != want {
				t.Errorf("peer %s calls %s, want %s", line, got, want)
			}
		default:
			if err == nil || !strings.Contains(want, " ") || !strings.Contains(err.Error(), want) {
				t.Errorf("peer %s: %v, want %s", line, err, want)
			}
		}
		if files, _ := os.ReadDir(work); len(files) > 0 {
			t.Fatalf("peer %s left the file %s", line, files[0].Name())
		}
	}
}

func TestHelpForms(t *testing.T) {
	for line, want := range map[string]string{
		"help": "Usage: peer <command>", "help backup create": "Usage: peer backup create", "join --help": "Default: 7443.",
		"diff --since --help": "Usage: peer diff --since", "kubectl version --client": "Client Version", "kubectl -n x get --help": "--at=",
	} {
		out, err := invoke(t, Parts{}, strings.Fields(line)...)
		if err != nil || !strings.Contains(strings.Join(strings.Fields(out), " "), want) || strings.Contains(out, "diff-in-time") {
			t.Errorf("peer %s: %v, want %q in:\n%s", line, err, want, out)
		}
	}
	if _, err := invoke(t, Parts{}, "diff", "--since"); err == nil || !strings.Contains(err.Error(), "`peer diff --since --help`") {
		t.Errorf("peer diff --since: %v", err)
	}
}

func TestDurationsAcceptDays(t *testing.T) {
	if got, err := joinWith(t, "--shutdown-grace-period", "1d12h"); err != nil || got.Shutdown != 36*time.Hour {
		t.Errorf("1d12h is %s: %v", got.Shutdown, err)
	}
}

// TestAlertsRedirectedPrintsRules: scripts redirect these commands into files.
func TestAlertsRedirectedPrintsRules(t *testing.T) {
	for typed, want := range map[string]string{
		"alerts": "alert: ShoalPeerLost", "alerts rules": "alert: ShoalPeerLost", "alerts dashboard": `"panels"`,
	} {
		if out, err := invoke(t, Parts{}, strings.Fields(typed)...); err != nil || !strings.Contains(out, want) {
			t.Errorf("peer %s: %v: %s", typed, err, out)
		}
	}
}
