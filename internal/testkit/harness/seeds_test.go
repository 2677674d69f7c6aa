package harness

import (
	"regexp"
	"strings"
	"testing"
)

// failsWithSeed7 is a value of ON_TEST.
const failsWithSeed7 = `ON_TEST=results .; [ $RAPID_SEED != 7 ] || { printf -- '--- FAIL: TestB (0s)\nFAIL\tshoal/two\t1s\n'; exit 1; }`

func TestSearchFindBecomesAFixedCase(t *testing.T) {
	dir := checkout(t)
	for _, step := range []struct{ line, failure string }{
		{"test/run.sh", ""}, // although the environment has the failing seed
		{"test/search.sh --seed 0", "usage:"},
		{"test/search.sh --seed 6 ./...", ""},
		{"test/search.sh --seed 6 --rounds 3 ./...", "hack/test/seeds.txt has shoal/two TestB 7"},
		{"test/run.sh", "--- FAIL: TestB"},
	} {
		out, err := runScript(t, dir, t.TempDir(), step.line, failsWithSeed7, "RAPID_SEED=7")
		if (err != nil) != (step.failure != "") || !strings.Contains(string(out), step.failure) {
			t.Fatalf("%+v: %v\n%s", step, err, indent(out))
		}
	}
}

func TestFailureIsRepeatedAndStillFails(t *testing.T) {
	tmp := t.TempDir()
	out, err := runScript(t, checkout(t), tmp, "test/run.sh",
		`ON_TEST=results .; [[ $* != *shoal/two* ]] || printf -- '--- FAIL: TestB (0s)\nFAIL\tshoal/two\t1s\n'`,
		`ON_SUITE=if [ $1 = run ]; then printf 'FAIL\tshoal/e2e/TestC/d\t1s\n'; else printf 'ok  \ttwo:TestB\t0 of 10 runs failed\n'; fi`)
	if err == nil || !strings.Contains(string(out), "repeated two:TestB\t0 of 10 runs failed") {
		t.Errorf("want the rate and a failure: %v\n%s", err, indent(out))
	}
	if calls := takeCalls(t, tmp); !regexp.MustCompile(`suite stress .* shoal/e2e:TestC/d shoal/two:TestB\n`).MatchString(calls) {
		t.Errorf("the failed tests are not repeated:\n%s", calls)
	}
}
