package cli

import (
	"context"
	"fmt"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"shoal/internal/renamed"
	"shoal/internal/testkit/doctest"
	"shoal/peer/wire/setting"
)

func TestSuccessorsExist(t *testing.T) {
	p := program(Parts{})
	for _, name := range renamed.All() {
		words := strings.Fields(name.Successor)
		if words[0] == "set" && setting.Find(words[1]) == nil {
			t.Errorf("there is no setting %s", words[1])
		}
		if err := known(modelOf(t, p), append([]string{"peer"}, words...)); err != nil {
			t.Errorf("peer %s: %v", name.Successor, err)
		}
		line := name.Successor
		if last := words[len(words)-1]; strings.HasPrefix(last, "--") && last != "--this-host" {
			line += "=1" + map[string]string{"--watch-history-age": "h", "--watch-history-bytes": "GiB"}[last]
		}
		if out, err := output(t, p, line+" --help"); err != nil || !strings.HasPrefix(out, "Usage: peer "+words[0]) {
			t.Errorf("peer %s --help: %v\n%s", line, err, out)
		}
	}
}

func TestDeletedNamesGiveTheirSuccessor(t *testing.T) {
	t.Setenv("SHOAL_DATA_DIR", t.TempDir())
	t.Setenv("KUBECONFIG", filepath.Join(t.TempDir(), "none"))
	t.Setenv("PATH", "") // no ssh
	leftToTheNode := []string{"set-trust", "join", "bench", "lab", "sim"}
	for binary, p := range programs() {
		for _, name := range renamed.All() {
			if binary == "client" && slices.Contains(leftToTheNode, strings.Fields(name.Former)[0]) {
				continue
			}
			lines := []string{name.Former, name.Former + " a"}
			if binary == "node" {
				lines = append(lines, "--data-dir /x "+name.Former)
			}
			for _, line := range lines {
				if _, err := output(t, p, line); !strings.HasSuffix(fmt.Sprint(err), "use `peer "+name.Successor+"`") {
					t.Errorf("%s: peer %s: %v", binary, line, err)
				}
			}
		}
		for line, want := range map[string]string{
			"setup root@a --restore=/mnt":   "use `peer backup restore-cluster`",
			"restore /mnt --check":          "use `peer backup check`",
			"--context c volume backups":    "use `peer backup list-volumes`",
			"set PAST-AGE=1d":               "use `peer set history-retention`",
			"volume export backups --xyzzy": "unknown flag --xyzzy",
			"setup --xyzzy -- --remove":     "unknown flag --xyzzy",
		} {
			if _, err := output(t, p, line); !strings.Contains(fmt.Sprint(err), want) {
				t.Errorf("%s: peer %s: %v", binary, line, err)
			}
		}
	}
}

// deletedNames matches the names of the table in a text. A word that has other meanings counts only after its command.
func deletedNames() *regexp.Regexp {
	ambiguous := []string{"--check", "--name", "--remove", "--replace", "--restore", "--folder", "trusted"}
	var patterns []string
	for _, name := range renamed.All() {
		words := strings.Fields(name.Former)
		last := words[len(words)-1]
		if !slices.Contains(ambiguous, last) && (words[0] == "set" || strings.HasPrefix(last, "--")) {
			patterns = append(patterns, last)
		} else {
			patterns = append(patterns, "peer "+strings.ReplaceAll(name.Former, "NAME", `\S+`))
		}
	}
	return regexp.MustCompile(`(?:` + strings.Join(patterns, "|") + `)(?:[^\w-]|$)`)
}

func TestNoMessageOrPageHasADeletedName(t *testing.T) {
	allowed := map[string][]string{
		"cli/oldclient.go":                {"--lose-data"},
		"cli/client/setup/maintenance.go": {"--allow-outage"}, // the flag of `peer evacuate`
		"peer/wire/adminapi/settings.go":  {"away-limit"},     // the key of `peer status -o json`
		"docs/command-line.md":            {"away-limit"},
		"docs/formats.md":                 {"away-limit"},
	}
	texts := doctest.Sources(t, repository, func(name string) bool {
		kinds := []string{".go", ".ts", ".tsx", ".md", ".yaml", ".yml", ".sh", ".service"}
		return name == "justfile" || slices.Contains(kinds, path.Ext(name)) && !strings.HasSuffix(name, "_test.go")
	})
	delete(texts, "CHANGELOG.md")
	delete(texts, "internal/renamed/renamed.go")
	deleted := deletedNames()
	for file, text := range texts {
		for _, found := range deleted.FindAllString(text, -1) {
			if !slices.ContainsFunc(allowed[file], func(name string) bool { return strings.HasPrefix(found, name) }) {
				t.Errorf("%s has %q", file, found)
			}
		}
	}
}

func TestRenamedKeysOfAConfigFileWorkWithAWarning(t *testing.T) {
	file := filepath.Join(t.TempDir(), "peer.yaml")
	join := func(text string, args ...string) (got Join, warnings string, err error) {
		if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		parts := Parts{Join: func(_ context.Context, flags Join) error {
			got = flags
			return nil
		}}
		warnings, err = invoke(t, parts, append([]string{"join", "--config", file}, args...)...)
		return got, warnings, err
	}
	for text, wantWarnings := range map[string]int{
		"auto-deploy-dir: -d\nwatch-history-age: 1h\nwatch-history-bytes: 8MiB": 0,
		"Folder: -d\nhistory-age: 1h\nhistory-bytes: 8MiB":                      3,
	} {
		got, warnings, err := join(text)
		if err != nil || got.Folder != "-d" || got.HistoryAge != time.Hour || got.HistoryBytes != 8<<20 {
			t.Errorf("%q: %v, directory %q, age %v, bytes %d", text, err, got.Folder, got.HistoryAge, got.HistoryBytes)
		}
		if strings.Count(warnings, "rename the key") != wantWarnings {
			t.Errorf("%q warns:\n%s", text, warnings)
		}
	}
	got, warnings, err := join("history-age: 2h", "--watch-history-age=1h")
	if err != nil || got.HistoryAge != time.Hour || !strings.Contains(warnings, "line 1: rename the key history-age to watch-history-age") {
		t.Errorf("a flag beside the file: %v, age %v\n%s", err, got.HistoryAge, warnings)
	}
	if _, _, err := join("folder: a\nauto-deploy-dir: b"); !strings.Contains(fmt.Sprint(err), "line 2: auto-deploy-dir is given twice") {
		t.Errorf("both names in one file: %v", err)
	}
}
