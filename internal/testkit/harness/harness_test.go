package harness

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// stubGo lists three packages. Its `go test` runs $ON_TEST, in which `results PATTERN` reports a pass for the packages that match.
const stubGo = `#!/usr/bin/env bash
args=("$@")
results() { printf '%s\n' "${args[@]}" | grep -E "^shoal/$1" | while read -r p; do printf -- '--- PASS: TestA (0.00s)\nok  \t%s\t1s\n' "$p"; done; }
case $1 in
list) printf 'shoal/%s\n' one two sim ;;
test) eval "$ON_TEST" ;;
esac
`

// checkout copies the scripts under test into a directory where go is a stub and nothing is installed or built.
func checkout(t *testing.T) string {
	t.Helper()
	dir := t.TempDir()
	if err := os.CopyFS(filepath.Join(dir, "hack"), os.DirFS("../../../hack")); err != nil {
		t.Fatal(err)
	}
	stubs := map[string]string{"go": stubGo, "id": "#!/bin/sh\necho 0\n", "hack/setup.sh": "", "hack/test-tools.sh": "", "hack/console.sh": ""}
	for name, text := range stubs {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o755); err != nil {
			t.Fatal(err)
		}
	}
	return dir
}

func TestVerdict(t *testing.T) {
	dir := checkout(t)
	for name, c := range map[string]struct{ onTest, failure string }{
		"all pass":                  {`results .`, ""},
		"killed after all results":  {`results .; exit 137`, "exited with status 137"},
		"killed after one test":     {`echo '--- PASS: TestA (0.00s)'; exit 137`, "exited with status 137"},
		"killed in the simulations": {`results .; [[ $* != *shoal/sim* ]] || exit 137`, "exited with status 137"},
		"a package without result":  {`results '[^t]'`, "no result for shoal/two"},
		"a skipped test":            {`results .; echo '    --- SKIP: TestA/b (0.00s)'`, "--- SKIP: TestA/b"},
		"a failed test":             {`results .; printf '=== RUN   TestB\n    got 1\n--- FAIL: TestB (0.00s)\n'; exit 1`, "TestB:     got 1"},
	} {
		for _, script := range []string{"test.sh", "check.sh", "sim.sh"} {
			t.Run(script+"/"+name, func(t *testing.T) {
				tmp := t.TempDir()
				command := exec.CommandContext(t.Context(), "bash", filepath.Join(dir, "hack", script))
				command.Env = append(os.Environ(), "PATH="+dir+":"+os.Getenv("PATH"), "TMPDIR="+tmp, "ON_TEST="+c.onTest)
				out, err := command.CombinedOutput()
				if (err != nil) != (c.failure != "") || !strings.Contains(string(out), c.failure) {
					t.Fatalf("exit: %v; want a failure with %q, or none if that is empty; output:\n%s", err, c.failure, indent(out))
				}
				logs, _ := filepath.Glob(filepath.Join(tmp, "*", "all"))
				if kept := len(logs) == 1 && strings.Contains(string(out), logs[0]); kept != (c.failure != "") {
					t.Errorf("logs kept: %v; output:\n%s", logs, indent(out))
				}
			})
		}
	}
}

// indent keeps the stub's results from counting in the log of the real suite.
func indent(out []byte) []byte { return regexp.MustCompile(`(?m)^`).ReplaceAll(out, []byte("| ")) }

// TestRotation checks that each line names a test, that a turn skips exactly the other turns' tests, and that the commits take all turns.
func TestRotation(t *testing.T) {
	dir := checkout(t)
	skipped := func(args ...string) []string {
		record := filepath.Join(t.TempDir(), "skip")
		command := exec.CommandContext(t.Context(), "bash", append([]string{filepath.Join(dir, "hack", "test.sh")}, args...)...)
		command.Env = append(os.Environ(), "PATH="+dir+":"+os.Getenv("PATH"), "TMPDIR="+t.TempDir(),
			`ON_TEST=results .; [[ $* != *" shoal/e2e -skip "* ]] || echo -n "${args[-1]}" >`+record)
		if out, err := command.CombinedOutput(); err != nil {
			t.Fatalf("%v\n%s", err, indent(out))
		}
		pattern, _ := os.ReadFile(record) // there is none without -skip
		return strings.FieldsFunc(string(pattern), func(r rune) bool { return r == '|' })
	}
	if patterns := skipped("--all"); len(patterns) > 0 {
		t.Errorf("--all skips %q", patterns)
	}
	list, err := os.ReadFile("../../../hack/rotation.txt")
	if err != nil {
		t.Fatal(err)
	}
	lines := regexp.MustCompile(`(?m)^([^#\s]+) (.*)`).FindAllStringSubmatch(string(list), -1)
	turns := map[string][]string{} // what each must skip
	for _, line := range lines {
		test, _, _ := strings.Cut(line[2], "/")
		if exec.CommandContext(t.Context(), "grep", "-rqF", "--include=*_test.go", "func "+test+"(", "../../../e2e").Run() != nil {
			t.Errorf("hack/rotation.txt names %s, which is no test of e2e", test)
		}
		if line[1] != "old" {
			turns[line[1]] = nil
		}
	}
	for turn := range turns {
		for _, line := range lines {
			if line[1] != turn {
				turns[turn] = append(turns[turn], "^"+strings.ReplaceAll(line[2], "/", "$/^")+"$")
			}
		}
		if got := skipped("--turn", turn); !slices.Equal(got, turns[turn]) {
			t.Errorf("turn %s skips %q, want %q", turn, got, turns[turn])
		}
	}
	for commits := range len(turns) {
		if err := os.WriteFile(filepath.Join(dir, "git"), fmt.Appendf(nil, "#!/bin/sh\necho %d\n", commits), 0o755); err != nil {
			t.Fatal(err)
		}
		if got, want := skipped(), turns[fmt.Sprint(commits+1)]; !slices.Equal(got, want) {
			t.Errorf("after %d commits go skips %q, want %q", commits, got, want)
		}
	}
}

func TestPrivilegedPackagesExist(t *testing.T) {
	list, err := os.ReadFile("../../../hack/privileged.txt")
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range regexp.MustCompile(`(?m)^[a-z]\S*`).FindAllString(string(list), -1) {
		if tests, _ := filepath.Glob(filepath.Join("../../..", name, "*_test.go")); len(tests) == 0 {
			t.Errorf("hack/privileged.txt names %s, which has no tests", name)
		}
	}
}
