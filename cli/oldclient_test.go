package cli

import (
	"fmt"
	"os"
	"strings"
	"testing"
)

// useClientShell sets the environment that the client of 0.7 gives its shell on a host.
func useClientShell(t *testing.T) {
	t.Helper()
	t.Setenv("LC_ALL", "C")
	t.Setenv("PATH", "/usr/bin:/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin")
}

// For 0.7: these are the command lines that its client runs over SSH.
func TestCommandsOfTheOldClient(t *testing.T) {
	parts := reportRestores(t)
	for line, want := range map[string]string{
		"restore --plan --at= cluster.backup --key-file=key":         "it is truncated",
		"restore --name n cluster.backup --key-file=key":             `restore cluster.backup into other as "n" with 1 keys`,
		"restore --name n --at 2026-12-24T18:00:00Z cluster.backup":  "--at chooses among",
		"volume restore --yes --node a --to b empty --key-file=key":  "no peer runs",
		"volume restore --yes --all --wait 10m empty --key-file=key": "no peer runs",
		"leave --lose-data --dry-run":                                "no peer runs",
		"uninstall --lose-data --help":                               "Usage: peer uninstall",
	} {
		args := strings.Fields("--data-dir other " + line)
		useClientShell(t)
		if got := fmt.Sprintln(invoke(t, parts, args...)); !strings.Contains(got, want) {
			t.Errorf("peer %s: %s", line, got)
		}
		t.Setenv("PATH", "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin")
		if _, err := invoke(t, parts, args...); !strings.Contains(fmt.Sprint(err), "no longer exists") {
			t.Errorf("peer %s in a user's shell: %v", line, err)
		}
	}
	useClientShell(t)
	got := strings.Join(fromOldClient(strings.Fields("--data-dir d uninstall --lose-data -y"), os.Getenv), " ")
	if got != "--data-dir d uninstall --allow data-loss -y" {
		t.Errorf("the line became %q", got)
	}
	// Without this flag in the help, the old client drops --allow outage.
	if out, err := invoke(t, parts, "evacuate", "--help"); err != nil || !strings.Contains(out, "--allow-outage") {
		t.Errorf("peer evacuate --help: %v\n%s", err, out)
	}
}
