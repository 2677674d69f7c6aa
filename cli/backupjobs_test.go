package cli

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"shoal/peer/backup/backupkey"
)

func TestBackupSubcommandsRunOnANode(t *testing.T) {
	data, location := t.TempDir(), t.TempDir()
	key := filepath.Join(t.TempDir(), "key")
	secret, _, err := backupkey.New()
	if err == nil {
		err = os.WriteFile(key, []byte(secret), 0o600)
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Setenv("SUDO_USER", "anna")
	t.Setenv("AWS_ACCESS_KEY_ID", "")
	t.Setenv("AWS_CA_BUNDLE", "")
	for line, want := range map[string]string{
		"backup check $dir --at 2d":                                        "built without the peer daemon",
		"backup list-volumes $dir --of shop/db --type all":                 "No volume backups found.",
		"backup list-volumes s3://backups?endpoint=http://127.0.0.1:1":     "--preserve-env=AWS_ACCESS_KEY_ID,AWS_SECRET_ACCESS_KEY",
		"backup restore-volume shop/db $dir --of a/b --at 2h --class c -y": data,
		"backup restore-volume $dir --node n --to m --wait 1m --dry-run":   data,
		"backup restore-volume $dir --all --allow inconsistent":            data,
	} {
		args := append(strings.Fields(strings.Replace(line, "$dir", location, 1)), "--key-file", key, "--data-dir", data)
		if out, err := invoke(t, Parts{}, args...); !strings.Contains(fmt.Sprint(out, err), want) {
			t.Errorf("peer %s: %v\n%s", line, err, out)
		}
	}
}
