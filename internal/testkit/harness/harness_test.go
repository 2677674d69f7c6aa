package harness

import (
	"errors"
	"log"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// stubGo lists three packages, of which shoal/one compiles quickly. Its `go test` runs $ON_TEST, in which `results PATTERN` reports a pass for
// the packages that match. Its `go build` writes stubSuite. Both append their arguments to the file $TMPDIR/calls.
// Its `go build -race` writes a peer that runs $ON_PEER.
const stubGo = `#!/usr/bin/env bash
args=("$@")
results() { printf '%s\n' "${args[@]}" | grep -E "^shoal/$1" | while read -r p; do printf -- '--- PASS: TestA (0.00s)\nok  \t%s\t1s\n' "$p"; done; }
case "$1 $2 $3" in
"list -test -f") printf '%s\n' 'shoal/one.test fmt ' 'shoal/two.test fmt k8s.io/api/core/v1 ' ;;
list*) printf 'shoal/%s\n' one two sim ;;
"build -race"*) echo 'eval "$ON_PEER"' | install -D /dev/stdin .tools/race/peer ;;
build*) install -D stub-suite "$3" ;;
test*) echo "go test $(printf '%s\n' "$@" | grep ^shoal/ | xargs)" >>"$TMPDIR/calls"; eval "$ON_TEST" ;;
esac
`

// stubSuite selects one lab, and runs $ON_SUITE in its place. The real command judges the logs.
const stubSuite = `#!/usr/bin/env bash
echo "suite $*" >>"$TMPDIR/calls"
case $1 in
select) echo TestLab ;;
run) eval "$ON_SUITE" ;;
*) exec "$REAL_SUITE" "$@" ;;
esac
`

// TestMain builds the command suite for stubSuite.
func TestMain(m *testing.M) {
	dir, err := os.MkdirTemp("", "shoal-harness-")
	if err != nil {
		log.Fatal(err)
	}
	defer os.RemoveAll(dir)
	suite := filepath.Join(dir, "suite")
	out, err := exec.Command("go", "build", "-o", suite, "../suite").CombinedOutput()
	// CI's settings for the real run are not for the runs of these tests.
	if err := errors.Join(err, os.Setenv("REAL_SUITE", suite), os.Unsetenv("SHOAL_TEST_BASE"), os.Unsetenv("SHOAL_TEST_DEADLINE")); err != nil {
		log.Panicf("%v\n%s", err, out)
	}
	m.Run()
}

// checkout copies the scripts under test into a directory where go is a stub and nothing is installed or built.
func checkout(t *testing.T) string {
	t.Helper()
	dir := t.TempDir()
	if err := os.CopyFS(filepath.Join(dir, "hack"), os.DirFS("../../../hack")); err != nil {
		t.Fatal(err)
	}
	stubs := map[string]string{
		"go": stubGo, "stub-suite": stubSuite, "hack/test/seeds.txt": "", "git": "#!/bin/sh\n[ $1 != diff ] || echo $EDIT\n",
	}
	for _, script := range []string{"tools/setup.sh", "test/downloads.sh", "test/build-all.sh", "build/console.sh", "build/embedded.sh"} {
		stubs["hack/"+script] = ""
	}
	for name, text := range stubs {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o755); err != nil {
			t.Fatal(err)
		}
	}
	return dir
}

// runScript runs a command line of hack in a checkout, with tmp as its temporary directory and its cache.
func runScript(t *testing.T, dir, tmp, line string, env ...string) ([]byte, error) {
	command := exec.CommandContext(t.Context(), "bash", strings.Fields(filepath.Join(dir, "hack", line))...)
	command.Env = slices.Concat(os.Environ(), []string{"PATH=" + dir + ":" + os.Getenv("PATH"), "TMPDIR=" + tmp, "SHOAL_CACHE=" + tmp}, env)
	return command.CombinedOutput()
}

// takeCalls returns and forgets what the stubs were asked to run.
func takeCalls(t *testing.T, tmp string) string {
	t.Helper()
	calls, err := os.ReadFile(filepath.Join(tmp, "calls"))
	if err := errors.Join(err, os.Remove(filepath.Join(tmp, "calls"))); err != nil {
		t.Fatal(err)
	}
	return string(calls)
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
		for _, script := range []string{"test/run.sh", "test/check.sh", "test/sim.sh", "test/race.sh"} {
			t.Run(script+"/"+name, func(t *testing.T) {
				tmp := t.TempDir()
				out, err := runScript(t, dir, tmp, script, "ON_TEST="+c.onTest)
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

func TestTiers(t *testing.T) {
	dir := checkout(t)
	for line, want := range map[string]string{
		"test/run.sh":                    `(?s)^suite select -tiers fast .*shoal/one\n.*go test shoal/two\n.*suite run -until 0 .* -retry `,
		"test/run.sh --turn 3":           `(?s)^suite select -tiers fast,slow .* -turn 3\ngo test shoal/one\n.*suite run `,
		"test/run.sh --slow --minutes 0": `^suite select -tiers slow .* -rotate \S+\nsuite run -until \d{10} .* TestLab\n.* -retry \S+\n$`,
		"test/run.sh --slow --changed":   `^suite select -tiers slow .* -changed \S+\nsuite run -until 0 .* TestLab\n.* -retry \S+\n$`,
		"test/run.sh --all":              `(?s)^suite select -tiers fast,slow,full .*suite verdict -name test-full -seconds \d+ /`,
	} {
		tmp := t.TempDir()
		out, err := runScript(t, dir, tmp, line, "ON_TEST=results .", "ON_SUITE=echo 'not run, for lack of time: TestB'")
		if calls := takeCalls(t, tmp); err != nil || !regexp.MustCompile(want).MatchString(calls) {
			t.Errorf("%s: %v; its calls do not match %s:\n%s\n%s", line, err, want, calls, indent(out))
		}
		if !strings.Contains(string(out), "not run, for lack of time: TestB") {
			t.Errorf("%s does not say what was left out:\n%s", line, indent(out))
		}
		if out, err := runScript(t, dir, tmp, line, "ON_TEST=results .", "ON_SUITE=exit 137"); err == nil {
			t.Errorf("%s passes although the end-to-end tests were killed:\n%s", line, indent(out))
		}
	}
}

func TestRaceInALabFailsTheRun(t *testing.T) {
	dir := checkout(t)
	for name, c := range map[string]struct{ peer, failure string }{
		"no race":        {`true`, ""},
		"a race":         {`echo 'WARNING: DATA RACE' >"${GORACE#log_path=}.1"`, "WARNING: DATA RACE"},
		"the demo fails": {`exit 1`, "exited with status 1"},
	} {
		out, err := runScript(t, dir, t.TempDir(), "test/race.sh", "ON_TEST=results .", "ON_PEER="+c.peer)
		if (err != nil) != (c.failure != "") || !strings.Contains(string(out), c.failure) {
			t.Errorf("%s: %v; want a failure with %q, or none if that is empty; output:\n%s", name, err, c.failure, indent(out))
		}
	}
}

func TestFailedBuildFailsTheRun(t *testing.T) {
	dir := checkout(t)
	if err := os.WriteFile(filepath.Join(dir, "hack/test/build-all.sh"), []byte("exit 1"), 0o755); err != nil {
		t.Fatal(err)
	}
	if out, err := runScript(t, dir, t.TempDir(), "test/run.sh", "ON_TEST=results ."); err == nil {
		t.Errorf("the run passes without its tools:\n%s", indent(out))
	}
}

func TestSlowBuildsEndInTime(t *testing.T) {
	dir := checkout(t)
	// The stub of timeout reports its limit, and the build fails long before that.
	stub(t, dir, map[string]string{"timeout": `echo "limit $3"; shift 3; exec "$@"`, "hack/test/build-all.sh": "exit 1"})
	out, err := runScript(t, dir, t.TempDir(), "test/run.sh --slow --changed --minutes 100")
	if err == nil || !regexp.MustCompile(`limit (6000|5\d\d\d)\n`).Match(out) {
		t.Errorf("want a limit for the builds, and their failure: %v\n%s", err, indent(out))
	}
	if out, err := runScript(t, dir, t.TempDir(), "test/run.sh --slow --changed --minutes 0"); err != nil {
		t.Errorf("without time, it builds: %v\n%s", err, indent(out))
	}
}

func TestAllResumes(t *testing.T) {
	dir := checkout(t)
	tmp := t.TempDir()
	const skipsInTwo = `ON_TEST=[[ $* != *shoal/two* ]] || echo '--- SKIP: TestB (0.00s)'; results .`
	for i, step := range []struct {
		env           []string
		passes, quick bool
	}{
		{[]string{skipsInTwo}, false, true},
		{[]string{skipsInTwo}, false, false},
		{[]string{skipsInTwo, "EDIT=other source"}, false, true},
		{[]string{"ON_TEST=results ."}, true, false},
		{[]string{"ON_TEST=results ."}, true, true}, // after a pass, a run starts over
	} {
		out, err := runScript(t, dir, tmp, "test/run.sh --all", step.env...)
		calls := takeCalls(t, tmp)
		if (err == nil) != step.passes || strings.Contains(calls, "shoal/one") != step.quick || !strings.Contains(calls, "shoal/two") {
			t.Fatalf("run %d: %v, want %+v; it calls:\n%s\n%s", i+1, err, step, calls, indent(out))
		}
	}
}

func TestPreflightNamesTheAlternatives(t *testing.T) {
	for tool, c := range map[string]struct{ stub, want string }{
		"id":      {"echo 1000", "run this command with sudo"},
		"unshare": {"exit 1", "a container must be privileged"},
	} {
		dir := checkout(t)
		if err := errors.Join(os.WriteFile(filepath.Join(dir, "id"), []byte("#!/bin/sh\necho 0"), 0o755),
			os.WriteFile(filepath.Join(dir, tool), []byte("#!/bin/sh\n"+c.stub), 0o755)); err != nil {
			t.Fatal(err)
		}
		out, err := runScript(t, dir, t.TempDir(), "test/preflight.sh")
		for _, want := range []string{c.want, "just check", "peer sim"} {
			if err == nil || !strings.Contains(string(out), want) {
				t.Errorf("with a stub for %s: %v; no %q in:\n%s", tool, err, want, indent(out))
			}
		}
	}
}

func TestPrivilegedPackagesExist(t *testing.T) {
	list, err := os.ReadFile("../../../hack/test/privileged.txt")
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range regexp.MustCompile(`(?m)^[a-z]\S*`).FindAllString(string(list), -1) {
		if tests, _ := filepath.Glob(filepath.Join("../../..", name, "*_test.go")); len(tests) == 0 {
			t.Errorf("hack/test/privileged.txt names %s, which has no tests", name)
		}
	}
}
