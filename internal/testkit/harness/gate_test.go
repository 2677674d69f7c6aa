package harness

import (
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// plantedTests is the source of every package of the planted module. Each test appends DIRECTORY:TEST to $TMPDIR/calls. The test that $VICTIM
// names fails as $FAULT says: always, or only in its first run.
const plantedTests = `package planted

import (
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"shoal/internal/testkit/safety"
)

var _ = flag.Bool("built", false, "")

func planted(t *testing.T) {
	dir, _ := os.Getwd()
	name, path := filepath.Base(dir)+":"+t.Name(), filepath.Join(os.Getenv("TMPDIR"), "calls")
	calls, _ := os.ReadFile(path)
	file, _ := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o644)
	fmt.Fprintln(file, name)
	fault := os.Getenv("FAULT")
	if name != os.Getenv("VICTIM") || (fault != "always" && strings.Contains(string(calls), name+"\n")) {
		return
	}
	switch fault {
	case "lost write":
		t.Fatal(safety.LostData.Errorf("row 7 is missing"))
	case "panic":
		panic("planted")
	case "race":
		fmt.Println("==================\nWARNING: DATA RACE")
	case "skip":
		t.Skip()
	}
	t.Error("the planted failure")
}

func TestA(t *testing.T) { planted(t) }
func TestB(t *testing.T) { planted(t) }
`

// stubNpx stands for the recipes that .ci/run calls.
const stubNpx = `#!/bin/sh
case $3 in
test) bash hack/test/run.sh ;;
test-slow) shift 3 && bash hack/test/run.sh --slow "$@" ;;
esac
`

// plantedModule returns a clone with the real gate, and with a few tests in the place of the project. Nothing is downloaded or linted there.
// Its only commit before HEAD is its last release.
func plantedModule(t *testing.T) string {
	t.Helper()
	files := map[string]string{
		"sim/fleet/a_test.go": plantedTests, "e2e/a_test.go": plantedTests, "store/a_test.go": plantedTests,
		"e2e/c_test.go":        "package planted\n\nimport \"testing\"\n\nfunc TestC(t *testing.T) { planted(t) }\n",
		"hack/test/tiers.txt":  "fast TestA 1 shared\nslow TestB 1 shared mesh/\nslow TestC 1 shared cli/\nslow sim/fleet:TestB 1 heavy mesh/dns\n",
		"hack/test/safety.txt": "lost-data store TestB\n", "hack/test/flakes.txt": "", "hack/test/seeds.txt": "",
		"hack/test/downloads.sh": "", "hack/build/embedded.sh": "",
		"hack/test/build-all.sh": "go test -vet=off -c -o .tools/e2e/e2e.test ./e2e",
		".gitignore":             "/.tools\n",
		"bin/npx":                stubNpx,
	}
	dir := tree(t, files)
	root, err := filepath.Abs("../../..")
	if err != nil {
		t.Fatal(err)
	}
	shell(t, dir, `chmod +x bin/npx; mkdir -p internal/testkit docs mesh cli; cp -r '`+root+`'/{go.mod,go.sum,.ci} .
cp -r '`+root+`'/internal/testkit/{suite,safety} internal/testkit; rm -f internal/testkit/*/*_test.go
git init -q; `+commitAll+`
printf '| 0.1 | 1234567 | |\n| 0.2 | %s | |\n| 0.3 | this source tree | |\n' "$(git rev-parse --short HEAD)" >docs/formats.md; `+commitAll, "")
	return dir
}

// runGate runs a command line in the planted module, with tmp as its temporary directory and its cache. It returns the output, the tests that
// have run, and whether it has passed.
func runGate(t *testing.T, dir, tmp, line string, env ...string) (out string, calls []string, passed bool) {
	t.Helper()
	command := exec.CommandContext(t.Context(), "bash", "-ec", `: >"$TMPDIR/calls"; `+line)
	command.Dir = dir
	own := []string{"PATH=" + dir + "/bin:" + os.Getenv("PATH"), "TMPDIR=" + tmp, "SHOAL_CACHE=" + tmp, "GIT_CONFIG_GLOBAL=/dev/null"}
	command.Env = slices.Concat(os.Environ(), own, env)
	text, err := command.CombinedOutput()
	return string(indent(text)), strings.Fields(takeCalls(t, tmp)), err == nil
}

func TestGateRetriesOnlyOrdinaryFailures(t *testing.T) {
	dir := plantedModule(t)
	const failedOnce = "3 passed, 1 failed, 0 skipped; the run FAILED"
	for _, c := range []struct {
		args, victim, fault string
		runs                int
		says, closing       string
	}{
		{"", "store:TestA", "once", 2, "FLAKY store:TestA", "4 passed, 0 failed, 0 skipped"},
		{"", "e2e:TestA", "once", 2, "FLAKY e2e:TestA", "4 passed, 0 failed, 0 skipped"},
		{"--slow", "fleet:TestB", "once", 2, "FLAKY sim/fleet:TestB", "3 passed, 0 failed, 0 skipped"},
		{"", "store:TestA", "always", 2, "store:TestA has failed again", failedOnce},
		{"", "store:TestA", "lost write", 1, "a safety violation (lost-data)", failedOnce},
		{"", "store:TestB", "once", 1, "lists TestB as a safety checker", failedOnce},
		{"--slow", "e2e:TestB", "panic", 1, "a panic or a race (panic: planted", "2 passed, 1 failed, 0 skipped; the run FAILED"},
		{"--slow", "e2e:TestB", "race", 1, "a panic or a race (WARNING: DATA RACE", "2 passed, 1 failed, 0 skipped; the run FAILED"},
		{"--slow", "e2e:TestB", "skip", 1, "a test was skipped", "2 passed, 0 failed, 1 skipped; the run FAILED"},
		{"--all", "store:TestA", "once", 1, "the planted failure", "6 passed, 1 failed, 0 skipped; the run FAILED"},
	} {
		t.Run(strings.Join([]string{c.args, c.victim, c.fault}, " "), func(t *testing.T) {
			line := ": >hack/test/flakes.txt; bash hack/test/run.sh " + c.args
			out, calls, passed := runGate(t, dir, t.TempDir(), line, "VICTIM="+c.victim, "FAULT="+c.fault)
			flaky, isFlaky := strings.CutPrefix(c.says, "FLAKY ")
			if passed != isFlaky || strings.Contains(out, "FLAKY") != isFlaky || !strings.Contains(out, c.says) {
				t.Errorf("passed: %t; want %q", passed, c.says)
			}
			if !strings.HasSuffix(strings.TrimRight(out, "| \n"), "| "+c.closing) {
				t.Errorf("want the closing line %q", c.closing)
			}
			if runs := strings.Count(strings.Join(calls, " "), c.victim); runs != c.runs || (runs == 2 && calls[len(calls)-1] != c.victim) {
				t.Errorf("want %d runs of the test, and a retry only at the end: %v", c.runs, calls)
			}
			recorded, err := os.ReadFile(filepath.Join(dir, "hack/test/flakes.txt"))
			if err != nil || (len(recorded) > 0) != isFlaky {
				t.Errorf("hack/test/flakes.txt has %q: %v", recorded, err)
			}
			if isFlaky && (!strings.HasPrefix(string(recorded), flaky+" ") || !strings.Contains(out, "the planted failure")) {
				t.Errorf("want the first log, and the test in hack/test/flakes.txt: %q", recorded)
			}
			if t.Failed() {
				t.Log("\n" + out)
			}
		})
	}
}

func TestGateRunsTheSlowTestsThatCoverAChange(t *testing.T) {
	dir := plantedModule(t)
	tmp := t.TempDir()
	const slow = "bash hack/test/run.sh --slow --changed"
	for _, step := range []struct {
		line, says, want string
		fails            bool
	}{
		{line: slow, says: ": the last release"},
		{line: "touch mesh/a.txt; " + commitAll + "; VICTIM=e2e:TestB FAULT=always bash .ci/run", want: "e2e:TestB e2e:TestB", fails: true},
		{line: "touch other; " + commitAll + "; bash .ci/run", says: ": the last release", want: "e2e:TestB"},
		{line: slow, says: "TestB covers mesh/a.txt", want: "e2e:TestB"}, // a commit is not its own base
		{line: "echo >>e2e/c_test.go; " + commitAll + "; " + slow, says: "has passed the gate on this machine", want: "e2e:TestC"},
		{line: "touch mesh/dns.txt; " + slow + " --minutes 0", says: "not run, for lack of time (3 of 3): TestC TestB sim/fleet:TestB"},
		{line: "SHOAL_TEST_BASE=HEAD " + slow, says: "$SHOAL_TEST_BASE", want: "e2e:TestB fleet:TestB"},
		{line: "SHOAL_TEST_BASE=nowhere " + slow, says: "is not a commit", fails: true},
	} {
		out, calls, passed := runGate(t, dir, tmp, step.line)
		calls = slices.DeleteFunc(calls, func(call string) bool { return strings.HasSuffix(call, ":TestA") || call == "store:TestB" }) // fast
		slices.Sort(calls)
		if passed == step.fails || strings.Join(calls, " ") != step.want || !strings.Contains(out, step.says) {
			t.Fatalf("%+v: passed: %t; the slow tests were %v\n%s", step, passed, calls, out)
		}
	}
}
