package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"shoal/peer/backup/backupkey"
)

// reportRestores prepares a working directory with a key, a passphrase and a backup. The parts report a restore as an error.
func reportRestores(t *testing.T) Parts {
	t.Helper()
	t.Chdir(t.TempDir())
	t.Setenv("SHOAL_DATA_DIR", "data")
	secret, _, err := backupkey.New()
	err = errors.Join(err, os.Mkdir("empty", 0o700))
	for name, content := range map[string]string{"key": secret, "passphrase": "word", "cluster.backup": "content"} {
		err = errors.Join(err, os.WriteFile(name, []byte(content), 0o600))
	}
	if err != nil {
		t.Fatal(err)
	}
	report := func(action string, r Restore) error {
		return fmt.Errorf("%s %s into %s as %q with %d keys", action, r.Backup, filepath.Base(r.DataDir), r.Name, len(r.Key))
	}
	return Parts{
		Restore:  func(_ context.Context, r Restore, _ io.ReadSeeker) error { return report("restore", r) },
		Rehearse: func(_ context.Context, r Restore, _ io.ReadSeeker, _ io.Writer) error { return report("check", r) },
	}
}

func TestRestoresWithoutAPeer(t *testing.T) {
	parts := reportRestores(t)
	const here = "backup restore-cluster --this-host cluster.backup "
	for line, want := range map[string]string{
		here + "--node-name n --passphrase-file passphrase --data-dir other": `restore cluster.backup into other as "n" with 1 keys`,
		here + "--dry-run --key-file key":                                    `check cluster.backup into data as "" with 1 keys`,
		here + "--at 2d":                                                     "--at chooses among",
		here + "--plan":                                                      "it is truncated",
		here + "root@a":                                                      "takes no hosts",
		"backup check cluster.backup --passphrase-file passphrase":           `check cluster.backup into data as "" with 1 keys`,
		"backup list-volumes empty --key-file key -o json":                   "[]",
		"backup restore-volume shop/db empty --key-file key --yes":           "no peer runs",
		"backup restore-cluster cluster.backup":                              "the hosts are missing",
		"backup restore-cluster /mnt root@a --node-name n":                   "need --this-host",
		"backup restore-cluster /mnt root@a --plan":                          "needs --this-host",
	} {
		if got := fmt.Sprintln(invoke(t, parts, strings.Fields(line)...)); !strings.Contains(got, want) {
			t.Errorf("peer %s: %s", line, got)
		}
	}
}
