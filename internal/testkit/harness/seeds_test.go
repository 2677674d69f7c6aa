package harness

import (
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
