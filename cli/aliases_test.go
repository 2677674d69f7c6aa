package cli

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"shoal/peer/ops/adminapi"
)

func TestFlagAliasesOnCommandLineAndInConfigFile(t *testing.T) {
	config := func(text string) string {
		file := filepath.Join(t.TempDir(), "peer.yaml")
		if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		return file
	}
	for _, args := range [][]string{
		{"--auto-deploy-dir", "-d", "--watch-history-age", "1h", "--watch-history-bytes", "8MiB"},
		{"--folder", "-d", "--history-age=1h", "--history-bytes", "8MiB"},
		{"--config", config("auto-deploy-dir: -d\nwatch-history-age: 1h\nwatch-history-bytes: 8MiB")},
		{"--config", config("Folder: -d\nhistory-age: 1h\nhistory-bytes: 8MiB")},
		{"--folder=-d", "--watch-history-age=1h", "--config", config("auto-deploy-dir: other\nhistory-age: 2h\nhistory-bytes: 8MiB")},
	} {
		if got, err := joinWith(t, args...); err != nil || got.Folder != "-d" || got.HistoryAge != time.Hour || got.HistoryBytes != 8<<20 {
			t.Errorf("%q: %v, directory %q, age %v, bytes %d", args, err, got.Folder, got.HistoryAge, got.HistoryBytes)
		}
	}
	if _, err := joinWith(t, "--config", config("folder: a\nauto-deploy-dir: b")); err == nil || !strings.Contains(err.Error(), "line 2: auto-deploy-dir") {
		t.Errorf("both names in one file: %v", err)
	}
}

func TestSettingAliases(t *testing.T) {
	dir := t.TempDir()
	t.Setenv("SHOAL_DATA_DIR", dir)
	cluster := &settings{all: adminapi.Settings()}
	startSocket(t, dir, adminapi.Calls{Settings: cluster})
	for former, current := range map[string]string{
		"past-age": "history-retention", "past-size": "history-max-size", "away-limit": "restart-grace-period", "backup-keep": "backup-retention",
	} {
		for _, name := range []string{former, current} {
			cluster.name = ""
			if _, err := invoke(t, Parts{}, "set", strings.ToUpper(name), "5"); err != nil || cluster.name != current {
				t.Errorf("peer set %s changed %q: %v", name, cluster.name, err)
			}
			if out, err := invoke(t, Parts{}, "set", name); err != nil || !strings.Contains(out, "\n"+name+" ") {
				t.Errorf("peer set %s: %v\n%s", name, err, out)
			}
		}
		if _, err := invoke(t, Parts{}, "set", former+"x"); err == nil || !strings.Contains(err.Error(), current) {
			t.Errorf("a typo in %s: %v", former, err)
		}
	}
}
