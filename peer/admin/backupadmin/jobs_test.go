package backupadmin

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"shoal/peer/backup/target"
	"shoal/peer/pki"
	"shoal/peer/wire/adminapi"
)

func TestBackupJobGetsNoSecretAsArgument(t *testing.T) {
	program := filepath.Join(t.TempDir(), "peer")
	const script = `#!/bin/sh
echo "$*"; echo; echo "$(cat) $AWS_SECRET_ACCESS_KEY $(cat $AWS_CA_BUNDLE $AWS_CA_BUNDLE)"
printf 'Warning: old\npeer: a file is damaged\n' >&2; exit 1`
	if err := os.WriteFile(program, []byte(script), 0o700); err != nil {
		t.Fatal(err)
	}
	var lines []string
	run := func(job adminapi.BackupJob) error {
		credentials := target.Credentials{AccessKey: "id", SecretKey: "secret", CA: []byte("ca")}
		return runBackupJob(t.Context(), program, "/data", job, credentials, func(line string) { lines = append(lines, line) })
	}
	err := run(adminapi.BackupJob{Action: adminapi.CheckBackup, Location: "/backups", Key: "key", Flags: map[string]string{"at": "2d"}})
	const want = "backup check --data-dir=/data --key-file=- --at=2d -- /backups||key secret caca|Warning: old"
	if got := strings.Join(lines, "|"); got != want || fmt.Sprint(err) != "a file is damaged" {
		t.Errorf("%s: %v", got, err)
	}
	for _, job := range []adminapi.BackupJob{{Action: "uninstall"}, {Action: adminapi.CheckBackup, Flags: map[string]string{"check": "false"}}} {
		if err := run(job); !strings.Contains(fmt.Sprint(err), "does not know") {
			t.Errorf("%+v: %v", job, err)
		}
	}
}

func TestLocationOnTheDiskOfTheDataIsNamed(t *testing.T) {
	b := Service{Self: &pki.Peer{Name: "a"}, DataDir: t.TempDir()}
	if warning := b.sameDisk(nil, t.TempDir()); !strings.Contains(warning, "same disk as the data of node a") {
		t.Errorf("on the same disk: %q", warning)
	}
	if warning := b.sameDisk(nil, "/proc"); warning != "" {
		t.Errorf("on another file system: %q", warning)
	}
}
